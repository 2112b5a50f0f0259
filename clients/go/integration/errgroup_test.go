package integration

import (
	"context"
	"fmt"
	"testing"
	"time"

	brama "brama.example/brama.git/clients/go"
	"golang.org/x/sync/errgroup"
)

func TestAnErrgroupOfLongCallsClosesAHalfOpenCircuit(t *testing.T) {
	var cases errgroup.Group
	for _, count := range []int{4, 30} {
		for _, takes := range []time.Duration{400 * time.Millisecond, 700 * time.Millisecond} {
			circuit := opensAtOnce(t, map[string]int{"timeout": brama.Ignored}) // For a busy machine.
			must(t, circuit.Open(background, "test", time.Millisecond))
			cases.Go(func() error {
				for deadline := time.Now().Add(time.Minute); circuit.State() != brama.StateClosed; time.Sleep(time.Millisecond) {
					if err := fanOut(circuit, count, takes); time.Now().After(deadline) {
						return fmt.Errorf("%d calls of %v: %w", count, takes, err)
					}
				}
				return nil
			})
		}
	}
	must(t, cases.Wait())
}

func fanOut(circuit *brama.Circuit, count int, takes time.Duration) error {
	ctx, cancel := context.WithTimeout(background, time.Second)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	for range count {
		group.Go(func() error {
			return circuit.Do(ctx, func(ctx context.Context) error {
				select {
				case <-ctx.Done():
				case <-time.After(takes):
				}
				return ctx.Err()
			})
		})
	}
	return group.Wait()
}

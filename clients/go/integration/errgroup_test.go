package integration

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	brama "brama.example/brama.git/clients/go"
	"golang.org/x/sync/errgroup"
)

func TestAnErrgroupClosesAHalfOpenCircuitInItsSecondRound(t *testing.T) {
	for _, count := range []int{3, 30} {
		for _, takes := range []time.Duration{200 * time.Millisecond, 400 * time.Millisecond, 700 * time.Millisecond} {
			synctest.Test(t, func(t *testing.T) {
				circuit := opensAtOnce(t, nil)
				must(t, circuit.Open(background, "test", time.Millisecond))
				time.Sleep(time.Millisecond)
				for round, expected := range []brama.State{brama.StateHalfOpen, brama.StateClosed} {
					if err := fanOut(circuit, count, takes); circuit.State() != expected {
						t.Fatalf("round %d of %d calls of %v: %s, %v", round+1, count, takes, circuit.State(), err)
					}
				}
			})
		}
	}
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

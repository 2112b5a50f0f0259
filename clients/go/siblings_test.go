package brama

import (
	"context"
	"sync"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

func aloneAndConnected(t *testing.T, test func(*testing.T, *Circuit)) {
	for place, newCircuit := range map[string]func(testing.TB, Settings) *Circuit{"alone": standalone, "cluster": connected} {
		t.Run(place, func(t *testing.T) {
			circuit := newCircuit(t, Settings{Policy: Policy{HalfOpenSuccesses: 2}})
			halfOpen(t, circuit)
			test(t, circuit)
		})
	}
}

// together runs work in several goroutines, as an errgroup does.
func together(count int, work func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(background)
	defer cancel(nil)
	var group sync.WaitGroup
	for range count {
		group.Go(func() {
			if err := work(ctx); err != nil {
				cancel(err)
			}
		})
	}
	group.Wait()
	return context.Cause(ctx)
}

func TestCallsThatCancelEachOtherRecover(t *testing.T) {
	aloneAndConnected(t, func(t *testing.T, circuit *Circuit) {
		eventually(t, "a group without a rejection", func() bool {
			return nil == together(3, func(ctx context.Context) error {
				return circuit.Do(ctx, func(ctx context.Context) error {
					base.Sleep(ctx, 200*time.Millisecond, nil)
					return context.Cause(ctx)
				})
			})
		})
		equal(t, status(t, circuit).State, StateClosed)
	})
}

func TestParallelCallsGetAllPermits(t *testing.T) {
	circuit := connected(t, Settings{Policy: Policy{HalfOpenMaxProbes: 8, ProbeTimeout: time.Hour}})
	halfOpen(t, circuit)
	allow := func(ctx context.Context) error {
		_, err := circuit.Allow(ctx)
		return err
	}
	must(t, together(8, allow))
	matches(t, allow(background), ErrTooManyRequests)
}

func TestCallsInsideAProbeRecoverWithoutItsContext(t *testing.T) {
	aloneAndConnected(t, func(t *testing.T, circuit *Circuit) {
		eventually(t, "the closed circuit", func() bool {
			if outer, err := circuit.Allow(background); err == nil {
				outer.Done(circuit.Do(background, succeed))
			}
			return status(t, circuit).State == StateClosed
		})
	})
}

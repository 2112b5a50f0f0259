package brama

import (
	"context"
	"testing"

	"brama.example/brama.git/clients/go/internal/base"
)

// shedAll gives the circuit a view that admits only inner calls.
func shedAll(circuit *Circuit, generation int64, rejection base.ViewRejection) {
	circuit.gate.OnView(&base.CircuitView{
		Admit: base.AdmitAll, State: base.StateClosed, Generation: generation, Report: &base.Reporting{Load: true},
		Shedding: &base.Shedding{Share: 0, Reason: "overload"}, Rejection: rejection,
	}, true)
}

func TestAnOuterCallSharesItsSlotOnlyInItsGenerationAndForFewFailures(t *testing.T) {
	for _, c := range []struct {
		generation int64
		down       bool
		err        error
		admitted   int
	}{{1, true, nil, 10}, {1, true, context.Canceled, 10}, {1, false, errBoom, 3}, {1, true, errBoom, 1}, {2, false, nil, 0}} {
		circuit, admitted := limited(t, nil, true), 0
		must(t, circuit.Do(background, func(ctx context.Context) error {
			shedAll(circuit, c.generation, base.ViewRejection{Down: c.down})
			for range 10 {
				circuit.Do(ctx, func(context.Context) error {
					admitted++
					return c.err
				})
			}
			return nil
		}))
		equal(t, admitted, c.admitted)
	}
}

func TestACallInsideOneThatSharesNothingSharesItsOwnSlot(t *testing.T) {
	circuit := limited(t, &base.ViewLimit{Running: 2, Share: 1}, true)
	must(t, circuit.Do(background, func(ctx context.Context) error {
		for range 3 { // So many failures end the sharing.
			matches(t, circuit.Do(ctx, fail), errBoom)
		}
		middle, err := circuit.Allow(ctx)
		must(t, err)
		matches(t, circuit.Do(ctx, succeed), ErrRejected)
		return circuit.Do(middle.Context(), succeed)
	}))
}

func isMarked(ctx context.Context) bool { return ctx != background }

// markedOf makes so many calls, and counts those that inner calls could find.
func markedOf(circuit *Circuit, calls int) (marked int) {
	for range calls {
		circuit.Do(background, func(ctx context.Context) error {
			if isMarked(ctx) {
				marked++
			}
			return nil
		})
	}
	return marked
}

func TestACircuitMarksASampleOfItsCallsUntilItHasSeenThemNest(t *testing.T) {
	circuit := limited(t, nil, true)
	equal(t, markedOf(circuit, 64), 64)
	equal(t, markedOf(circuit, 610), 10)
	// Outer and inner calls alternate, so an even interval could mark only the inner ones.
	for range 61 {
		must(t, circuit.Do(background, func(ctx context.Context) error { return circuit.Do(ctx, succeed) }))
	}
	equal(t, markedOf(circuit, 100), 100)
}

func TestUnmarkedCallsTakeSlotsOfALimitThatBeginsLater(t *testing.T) {
	circuit := limited(t, nil, true)
	markedOf(circuit, 64)
	early, err := circuit.Allow(background)
	must(t, err)
	equal(t, isMarked(early.Context()), false)
	circuit.gate.OnView(&base.CircuitView{
		Admit: base.AdmitAll, State: base.StateClosed, Generation: 1, Report: &base.Reporting{Load: true},
		Shedding: &base.Shedding{}, Limit: &base.ViewLimit{Running: 1, Share: 1},
	}, true)
	matches(t, circuit.Do(background, succeed), ErrRejected)
	early.Done(nil)
	equal(t, markedOf(circuit, 100), 100)
}

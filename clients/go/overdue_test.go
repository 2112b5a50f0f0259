package brama

import (
	"context"
	"sync/atomic"
	"testing"
	"time"
)

// hangingProbe begins a probe whose siblings wait. All calls are its siblings until age, however
// busy the machine is.
func hangingProbe(t *testing.T, circuit *Circuit) (age func()) {
	probe, err := circuit.Allow(background)
	must(t, err)
	t.Cleanup(probe.Ignore)
	setAge := func(age time.Duration) {
		circuit.gate.update(func(now instant) {
			probe.ticket.period.siblingsWait, probe.ticket.period.pending[0].began = true, now.add(-age)
		})
	}
	setAge(-time.Hour)
	return func() { setAge(siblingAge) }
}

func TestOnlyEightOverdueSiblingsPassBesideAHangingProbe(t *testing.T) {
	aloneAndConnected(t, func(t *testing.T, circuit *Circuit) {
		hangingProbe(t, circuit)
		var admitted atomic.Int64
		eventually(t, "the overdue siblings", func() bool {
			must(t, together(30, func(ctx context.Context) error {
				ctx, cancel := context.WithTimeout(ctx, 400*time.Millisecond)
				defer cancel()
				call, err := circuit.Allow(ctx)
				defer call.Ignore()
				if err == nil {
					admitted.Add(1)
					return circuit.Do(context.WithoutCancel(call.Context()), succeed)
				}
				return nil
			}))
			return admitted.Load() >= maxOverdue
		})
		equal(t, admitted.Load(), maxOverdue)
		equal(t, status(t, circuit).State, StateHalfOpen)
	})
}

func TestASiblingThatCannotWaitIsOverdueAtOnce(t *testing.T) {
	g, probes := standalone(t, Settings{}).gate, probes{siblingsWait: true}
	probes.begin(&grant{}, 0)
	for passed := range maxOverdue + 1 {
		granted, until := g.decideBesideProbe(&probes, 1, &caller{overdueAt: never, giveUpAt: never}, false)
		equal(t, granted != nil, passed < maxOverdue)
		equal(t, until, 0)
	}
}

func TestLaterCallsDoNotPassBesideAHangingProbe(t *testing.T) {
	aloneAndConnected(t, func(t *testing.T, circuit *Circuit) {
		hangingProbe(t, circuit)()
		matches(t, circuit.Do(background, succeed), ErrRejected)
		matches(t, circuit.Do(hurried{background}, succeed), ErrRejected)
	})
}

func TestTheRuleForSiblingsLastsUntilTheBreakerCloses(t *testing.T) {
	var b offlineBreaker
	waitAfterPauses := func() bool {
		b.inherit("a failed probe", 1)
		b.inherit("the next pause", 1)
		b.advance(1)
		return b.probes.siblingsWait
	}
	equal(t, waitAfterPauses(), false)
	b.probes.siblingsWait = true
	equal(t, waitAfterPauses(), true)
	b.close()
	equal(t, waitAfterPauses(), false)
}

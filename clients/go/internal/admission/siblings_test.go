package admission

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// besideAHangingProbe runs the test with a probe of the offline breaker, and with one that has a
// permit. Its siblings wait. All calls are its siblings until age, however busy the machine is.
func besideAHangingProbe(t *testing.T, test func(t *testing.T, g *Gate, age func())) {
	for title, g := range map[string]*Gate{
		"alone":   halfOpenAlone(t, standaloneGate()),
		"cluster": streamedGate(base.CircuitView{Admit: base.AdmitAsk, State: base.StateHalfOpen, Generation: 1}),
	} {
		t.Run(title, func(t *testing.T) {
			probe := admitted(t, g)
			setAge := func(age time.Duration) {
				g.update(func(now base.Instant) { probe.period.siblingsWait, probe.period.pending[0].began = true, now.Add(-age) })
			}
			setAge(-time.Hour)
			test(t, g, func() { setAge(siblingAge) })
		})
	}
}

func TestOnlyEightOverdueSiblingsPassBesideAHangingProbe(t *testing.T) {
	besideAHangingProbe(t, func(t *testing.T, g *Gate, _ func()) {
		// callWithInner returns no error if the outer call is rejected.
		var passed atomic.Int64
		callWithInner := func() error {
			ctx, cancel := context.WithTimeout(background, 400*time.Millisecond)
			defer cancel()
			var outer Ticket
			if g.Admit(ctx, &outer, 0) != nil {
				return nil
			}
			defer g.End(&outer, outcome.Outcome{Kind: outcome.Ignored})
			passed.Add(1)
			var inner Ticket
			err := g.Admit(context.WithoutCancel(outer.Context(ctx)), &inner, 0)
			if err == nil {
				g.End(&inner, outcome.Outcome{Kind: outcome.Succeeded})
			}
			return err
		}
		eventually(t, "the overdue siblings", func() bool {
			results := make(chan error, 30)
			for range cap(results) {
				go func() { results <- callWithInner() }()
			}
			for range cap(results) {
				must(t, <-results)
			}
			return passed.Load() >= maxOverdue
		})
		equal(t, passed.Load(), maxOverdue)
		equal(t, g.CurrentState(), base.StateHalfOpen)
	})
}

func TestASiblingThatCannotWaitIsOverdueAtOnce(t *testing.T) {
	g, probes := standaloneGate(), probes{siblingsWait: true}
	probes.begin(&grant{}, 0)
	for passed := range maxOverdue + 1 {
		granted, until := g.decideBesideProbe(&probes, 1, &caller{overdueAt: base.Never, giveUpAt: base.Never}, false)
		equal(t, granted != nil, passed < maxOverdue)
		equal(t, until, 0)
	}
}

func TestLaterCallsDoNotPassBesideAHangingProbe(t *testing.T) {
	besideAHangingProbe(t, func(t *testing.T, g *Gate, age func()) {
		age()
		late, cancel := context.WithDeadline(background, time.Now())
		defer cancel()
		equal(t, refused(t, background, g).Cause, causeHalfOpen)
		equal(t, refused(t, late, g).Cause, causeHalfOpen)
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

func TestProbesThatRunTogetherAreOneLateRoundUntilAClosing(t *testing.T) {
	g, probes, rounds := halfOpenAlone(t, standaloneGate()), probes{}, 0
	g.update(func(now base.Instant) {
		running := []*grant{{}, {}, {}}
		for _, probe := range running {
			g.startProbe(background, probes.begin(probe, now), false)
		}
		probes.detains(now, true)
		for _, probe := range running {
			g.endProbe(probe, &outcome.Outcome{Kind: outcome.Ignored, Cancelled: true})
		}
		rounds = g.lateRounds
	})
	equal(t, rounds, 1)
	g.ResetAlone()
	equal(t, g.lateRounds, 0)
}

func TestOnlySiblingsWaitAndOnlyUntilTheAnswer(t *testing.T) {
	probes := probes{siblingsWait: true}
	probe := probes.begin(&grant{permit: "a"}, 0)
	equal(t, probes.detains(base.Instant(siblingAge), true), false)
	probes.onSent()
	probes.end(probe, &outcome.Outcome{Kind: outcome.Succeeded})
	equal(t, !probes.onReported() && probes.detains(base.Instant(siblingAge)-1, true), true)
	probes.onSent()
	equal(t, probes.onReported() && !probes.detains(0, true), true)
}

func TestTheLateSuccessOfALocalProbeCountsOnlyInItsHalfOpenPeriod(t *testing.T) {
	g := standaloneGate()
	earlier := admitted(t, halfOpenAlone(t, g))
	late := admitted(t, halfOpenAlone(t, g))
	g.update(func(now base.Instant) { g.breaker.retryAt = now })
	admitted(t, g)
	g.End(earlier, outcome.Outcome{Kind: outcome.Succeeded})
	equal(t, g.CurrentState(), base.StateHalfOpen)
	g.End(late, outcome.Outcome{Kind: outcome.Succeeded})
	equal(t, g.CurrentState(), base.StateClosed)
}

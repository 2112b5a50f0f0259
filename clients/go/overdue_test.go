package brama

import (
	"context"
	"sync/atomic"
	"testing"
	"time"
)

// besideAHangingProbe runs the test with a probe of the offline breaker, and with one that has a
// permit. Its siblings wait. All calls are its siblings until age, however busy the machine is.
func besideAHangingProbe(t *testing.T, test func(t *testing.T, g *gate, age func())) {
	for title, g := range map[string]*gate{
		"alone":   halfOpenAlone(t, standaloneGate()),
		"cluster": streamedGate(circuitView{Admit: admitAsk, State: stateHalfOpen, Generation: 1}),
	} {
		t.Run(title, func(t *testing.T) {
			probe := admitted(t, g)
			setAge := func(age time.Duration) {
				g.update(func(now instant) { probe.period.siblingsWait, probe.period.pending[0].began = true, now.add(-age) })
			}
			setAge(-time.Hour)
			test(t, g, func() { setAge(siblingAge) })
		})
	}
}

func TestOnlyEightOverdueSiblingsPassBesideAHangingProbe(t *testing.T) {
	besideAHangingProbe(t, func(t *testing.T, g *gate, _ func()) {
		// callWithInner returns no error if the outer call is rejected.
		var passed atomic.Int64
		callWithInner := func() error {
			ctx, cancel := context.WithTimeout(background, 400*time.Millisecond)
			defer cancel()
			var outer ticket
			if g.admit(ctx, &outer, 0) != nil {
				return nil
			}
			defer g.end(&outer, outcome{kind: ignored})
			passed.Add(1)
			var inner ticket
			err := g.admit(context.WithoutCancel(outer.context(ctx)), &inner, 0)
			if err == nil {
				g.end(&inner, outcome{kind: succeeded})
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
		equal(t, g.currentState(), stateHalfOpen)
	})
}

func TestASiblingThatCannotWaitIsOverdueAtOnce(t *testing.T) {
	g, probes := standaloneGate(), probes{siblingsWait: true}
	probes.begin(&grant{}, 0)
	for passed := range maxOverdue + 1 {
		granted, until := g.decideBesideProbe(&probes, 1, &caller{overdueAt: never, giveUpAt: never}, false)
		equal(t, granted != nil, passed < maxOverdue)
		equal(t, until, 0)
	}
}

func TestLaterCallsDoNotPassBesideAHangingProbe(t *testing.T) {
	besideAHangingProbe(t, func(t *testing.T, g *gate, age func()) {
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
	g.update(func(now instant) {
		running := []*grant{{}, {}, {}}
		for _, probe := range running {
			g.startProbe(background, probes.begin(probe, now), false)
		}
		probes.detains(now, true)
		for _, probe := range running {
			g.endProbe(probe, &outcome{kind: ignored, cancelled: true})
		}
		rounds = g.lateRounds
	})
	equal(t, rounds, 1)
	g.resetAlone()
	equal(t, g.lateRounds, 0)
}

func TestOnlySiblingsWaitAndOnlyUntilTheAnswer(t *testing.T) {
	probes := probes{siblingsWait: true}
	probe := probes.begin(&grant{permit: "a"}, 0)
	equal(t, probes.detains(instant(siblingAge), true), false)
	probes.onSent()
	probes.end(probe, &outcome{kind: succeeded})
	equal(t, !probes.onReported() && probes.detains(instant(siblingAge)-1, true), true)
	probes.onSent()
	equal(t, probes.onReported() && !probes.detains(0, true), true)
}

func TestTheLateSuccessOfALocalProbeCountsOnlyInItsHalfOpenPeriod(t *testing.T) {
	g := standaloneGate()
	earlier := admitted(t, halfOpenAlone(t, g))
	late := admitted(t, halfOpenAlone(t, g))
	g.update(func(now instant) { g.breaker.retryAt = now })
	admitted(t, g)
	g.end(earlier, outcome{kind: succeeded})
	equal(t, g.currentState(), stateHalfOpen)
	g.end(late, outcome{kind: succeeded})
	equal(t, g.currentState(), stateClosed)
}

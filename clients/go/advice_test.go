package brama

import (
	"testing"
	"time"
)

func TestTheAdviceGrowsUntilNoCallReturns(t *testing.T) {
	var advice advice
	for _, c := range []struct{ at, least millis }{{0, 500}, {1000, 2500}, {4000, 8500}, {13000, 20000}, {45000, 500}} {
		pause := advice.next(clockOrigin.add(c.at.duration()))
		equal(t, pause >= c.least.duration() && pause <= c.least.duration()*3/2, true)
	}
}

func TestAViewThatOutlastsItsOpenPeriodAdvisesAPause(t *testing.T) {
	hour := millis(3_600_000)
	g := streamedGate(circuitView{Admit: admitNone, State: stateOpen, Generation: 1, RetryAfter: &hour})
	advised := func() time.Duration {
		wait, _ := refused(t, background, g).Retry.remaining()
		return wait
	}
	eventually(t, "the opening of the own breaker", func() bool {
		advised()
		return instant(g.fastRejectionUntil.Load()) > clock()
	})
	g.update(func(now instant) { g.view.retryAt = now.add(20 * time.Millisecond) })
	advised()
	time.Sleep(20 * time.Millisecond)
	equal(t, advised() >= firstAdvice, true)
}

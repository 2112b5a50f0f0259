package admission

import (
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

func TestTheAdviceGrowsUntilNoCallReturns(t *testing.T) {
	var advice advice
	for _, c := range []struct{ at, least base.Millis }{{0, 500}, {1000, 2500}, {4000, 8500}, {13000, 20000}, {45000, 500}} {
		pause := advice.next(base.ClockOrigin.Add(c.at.Duration()))
		equal(t, pause >= c.least.Duration() && pause <= c.least.Duration()*3/2, true)
	}
}

func TestAViewThatOutlastsItsOpenPeriodAdvisesAPause(t *testing.T) {
	hour := base.Millis(3_600_000)
	g := streamedGate(base.CircuitView{Admit: base.AdmitNone, State: base.StateOpen, Generation: 1, RetryAfter: &hour})
	advised := func() time.Duration {
		wait, _ := refused(t, background, g).Retry.Remaining()
		return wait
	}
	eventually(t, "the opening of the own breaker", func() bool {
		advised()
		return base.Instant(g.fastRejectionUntil.Load()) > base.Now()
	})
	g.update(func(now base.Instant) { g.view.retryAt = now.Add(20 * time.Millisecond) })
	advised()
	time.Sleep(20 * time.Millisecond)
	equal(t, advised() >= firstAdvice, true)
}

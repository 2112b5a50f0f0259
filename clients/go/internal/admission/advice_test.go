package admission

import (
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// These tests cover the advice: the time to retry for a call that is rejected after the circuit's
// open period has ended. It begins at 0.5 s and grows while rejected calls keep coming, so that
// jobs do not use up their attempts while another call tests the dependency.

func TestTheAdviceGrowsUntilNoCallReturns(t *testing.T) {
	var advice advice
	for _, c := range []struct{ at, least base.Millis }{{0, 500}, {1000, 2500}, {4000, 8500}, {13000, 20000}, {45000, 500}} {
		pause := advice.next(base.ClockOrigin.Add(c.at.Duration()))
		equal(t, pause >= c.least.Duration() && pause <= c.least.Duration()*3/2, true)
	}
}

// The node's last message (the view) still says "open" after the open period. The gate must then
// stop returning its cached rejection, whose time to retry would be 0. It caches one only after
// enough rejections have opened its model of a local breaker, the own breaker.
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

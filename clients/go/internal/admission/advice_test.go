package admission

import (
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// These tests cover the advice: the time to retry for a call that is rejected after the circuit's
// open period has ended. It begins at 0.5 s and grows while rejected calls keep coming, so that
// jobs do not use up their attempts while another call tests the dependency.

// Each case has the time of a rejection and the least advice for it, in milliseconds. The advice is
// 500 ms plus twice the time since the first rejection, at most 20 s, times a random 1 to 1.5. The
// last call comes over 1 s after all advised times, so the advice begins again.
func TestTheAdviceGrowsUntilNoCallReturns(t *testing.T) {
	var advice advice
	for _, c := range []struct{ at, least base.Millis }{{0, 500}, {1000, 2500}, {4000, 8500}, {13000, 20000}, {45000, 500}} {
		pause := advice.next(base.ClockOrigin.Add(c.at.Duration()))
		equal(t, pause >= c.least.Duration() && pause <= c.least.Duration()*3/2, true)
	}
}

// A gate admits or rejects the calls of one circuit. It obeys the view, which is the node's last
// message about that circuit. While the view says "open", the gate caches one rejection for all
// calls. If the open period ends before the next view comes, that rejection would say to retry at
// once. So the gate must then stop using it.
//
// The gate also models the breaker that this process would have without Brama, the own breaker. The
// cache is used only while that model is open, so the test first has enough calls rejected.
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

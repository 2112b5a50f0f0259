package admission

import (
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// See "Retry delay" in docs/internals/protocol.md.

// Each case has the time of a rejection and the least delay for it, in milliseconds. The last call
// comes over 1 s after all callers were due back, so the delay starts over.
func TestTheRetryDelayGrowsUntilNoCallReturns(t *testing.T) {
	var delay retryDelay
	for _, c := range []struct{ at, least base.Millis }{{0, 500}, {1000, 2500}, {4000, 8500}, {13000, 20000}, {45000, 500}} {
		pause := delay.next(base.ClockOrigin.Add(c.at.Duration()))
		equal(t, pause >= c.least.Duration() && pause <= c.least.Duration()*3/2, true)
	}
}

// After the open period, the cached rejection would say to retry at once. The cache is used only
// while the shadow breaker is open, so the test first has enough calls rejected.
func TestAViewThatOutlastsItsOpenPeriodGivesARetryDelay(t *testing.T) {
	hour := base.Millis(3_600_000)
	g := streamedGate(base.CircuitView{Admit: base.AdmitNone, State: base.StateOpen, Generation: 1, RetryAfter: &hour})
	retryAfter := func() time.Duration {
		wait, _ := refused(t, background, g).Retry.Remaining()
		return wait
	}
	eventually(t, "the opening of the shadow breaker", func() bool {
		retryAfter()
		return base.Instant(g.fastRejectionUntil.Load()) > base.Now()
	})
	g.update(func(now base.Instant) { g.view.retryAt = now.Add(20 * time.Millisecond) })
	retryAfter()
	time.Sleep(20 * time.Millisecond)
	equal(t, retryAfter() >= firstRetryDelay, true)
}

package admission

import (
	"context"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// These tests cover the time that a call loses in the client. See "Decide" and "Stalls" in
// docs/internals/protocol.md.

// The three results are the waits for a view, a hold and a permit. No wait exceeds the given
// maximum of 1 s. A context that can be cancelled may hide a deadline, so its call waits for a view
// for only a quarter of that maximum.
func TestAWaitTakesAPartOfTheCallsTime(t *testing.T) {
	cancellable, cancel := context.WithCancel(background)
	defer cancel()
	const ms = base.Instant(time.Millisecond)
	equal(t, newWaitLimits(background, 0, time.Second, 0), waitLimits{1000 * ms, 1000 * ms, 1000 * ms})
	equal(t, newWaitLimits(background, 2*time.Second, time.Second, 0), waitLimits{200 * ms, 200 * ms, 500 * ms})
	equal(t, newWaitLimits(cancellable, 0, time.Second, 0), waitLimits{250 * ms, 1000 * ms, 1000 * ms})
}

// Both calls ask at 0 ms. short waits for 6 ms and stalls for 4 ms. These 10 ms are over half of 19
// ms, but not of 20 ms. long waits for 10 ms, which is over a tenth of 99 ms, but not of 100 ms.
// The hour is the sum of the stalls before the call.
func TestAWaitMustTakeOverATenthAndAStallOverHalf(t *testing.T) {
	const ms = time.Millisecond
	short, long := Ticket{AdmittedAt: base.Instant(6 * ms), stalled: time.Hour}, Ticket{AdmittedAt: base.Instant(10 * ms)}
	equal(t, short.hasLostTime(base.Instant(7*ms), time.Hour), false)
	equal(t, short.hasLostTime(base.Instant(19*ms), time.Hour+4*ms), true)
	equal(t, short.hasLostTime(base.Instant(20*ms), time.Hour+4*ms), false)
	equal(t, long.hasLostTime(base.Instant(99*ms), 0), true)
	equal(t, long.hasLostTime(base.Instant(100*ms), 0), false)
}

package admission

import (
	"context"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// These tests cover the time that a call loses in the client. A call may wait for the cluster for
// only a part of its timeout: a tenth for a view (the node's decision) or a hold (the answer to a
// report of failures), and a quarter for a permit to probe. A timeout is not counted as a failure
// if the wait, or a stall in which the process did not run, has used up much of the call's time.

func TestAWaitTakesAPartOfTheCallsTime(t *testing.T) {
	cancellable, cancel := context.WithCancel(background)
	defer cancel()
	const ms = base.Instant(time.Millisecond)
	equal(t, newWaitLimits(background, 0, time.Second, 0), waitLimits{1000 * ms, 1000 * ms, 1000 * ms})
	equal(t, newWaitLimits(background, 2*time.Second, time.Second, 0), waitLimits{200 * ms, 200 * ms, 500 * ms})
	equal(t, newWaitLimits(cancellable, 0, time.Second, 0), waitLimits{250 * ms, 1000 * ms, 1000 * ms})
}

func TestAWaitMustTakeOverATenthAndAStallOverHalf(t *testing.T) {
	const ms = time.Millisecond
	short, long := Ticket{AdmittedAt: base.Instant(6 * ms), stalled: time.Hour}, Ticket{AdmittedAt: base.Instant(10 * ms)}
	equal(t, short.hasLostTime(base.Instant(7*ms), time.Hour), false)
	equal(t, short.hasLostTime(base.Instant(19*ms), time.Hour+4*ms), true)
	equal(t, short.hasLostTime(base.Instant(20*ms), time.Hour+4*ms), false)
	equal(t, long.hasLostTime(base.Instant(99*ms), 0), true)
	equal(t, long.hasLostTime(base.Instant(100*ms), 0), false)
}

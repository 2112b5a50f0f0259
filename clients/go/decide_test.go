package brama

import (
	"context"
	"testing"
	"time"
)

func TestAWaitTakesAPartOfTheCallsTime(t *testing.T) {
	cancellable, cancel := context.WithCancel(background)
	defer cancel()
	const ms = instant(time.Millisecond)
	equal(t, newWaitLimits(background, 0, time.Second, 0), waitLimits{1000 * ms, 1000 * ms, 1000 * ms})
	equal(t, newWaitLimits(background, 2*time.Second, time.Second, 0), waitLimits{200 * ms, 200 * ms, 500 * ms})
	equal(t, newWaitLimits(cancellable, 0, time.Second, 0), waitLimits{250 * ms, 1000 * ms, 1000 * ms})
}

func TestAWaitMustTakeOverATenthAndAStallOverHalf(t *testing.T) {
	const ms = time.Millisecond
	short, long := ticket{admittedAt: instant(6 * ms), stalled: time.Hour}, ticket{admittedAt: instant(10 * ms)}
	equal(t, short.hasLostTime(instant(7*ms), time.Hour), false)
	equal(t, short.hasLostTime(instant(19*ms), time.Hour+4*ms), true)
	equal(t, short.hasLostTime(instant(20*ms), time.Hour+4*ms), false)
	equal(t, long.hasLostTime(instant(99*ms), 0), true)
	equal(t, long.hasLostTime(instant(100*ms), 0), false)
}

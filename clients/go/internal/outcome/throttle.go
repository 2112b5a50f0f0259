package outcome

import (
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file detects a hanging dependency from cancellations alone. A cancelled call is not a
// failure, but if all calls are cancelled after the same wait, that wait is probably the callers'
// timeout. The throttle then admits only occasional calls until one gets an answer. See "Cancelled
// calls" in docs/internals/protocol.md.

const (
	// A call that is cancelled within this time has not waited for an answer.
	minWait = 250 * time.Millisecond
	// Calls that begin or end within this time count once. Equal waits can also differ by as much.
	together = 50 * time.Millisecond
	// The cancellations in a row that begin the throttle.
	equalWaits = 5
	// After so many changes of the wait without an answer, it takes twice as many. Among scattered
	// waits, five equal ones would sooner or later occur by chance.
	scatteredChanges = 3
	// The throttle admits a call at least this often.
	maxThrottleInterval = 2 * time.Second
)

// A Throttle has the cancellations of one circuit since its last answer. It needs the gate's lock.
type Throttle struct {
	count, changes    int
	shortest, longest time.Duration
	// When the last call that has counted began, and when it was cancelled.
	began, ended base.Instant
	// When the last call was admitted, while it still runs. Otherwise 0.
	admittedAt base.Instant
}

// IsOn reports whether enough calls were cancelled after the same wait.
func (t *Throttle) IsOn() bool {
	return t.count >= 2*equalWaits || (t.count >= equalWaits && t.changes < scatteredChanges)
}

// onCancel counts a call that is cancelled after at least minWait.
func (t *Throttle) onCancel(began, now base.Instant) {
	wait := now.Since(began)
	// So a loop that makes one call after another is never rejected.
	if began >= t.admittedAt {
		t.admittedAt = 0
	}
	t.shortest, t.longest = min(t.shortest, wait), max(t.longest, wait)
	if t.count == 0 || t.longest-t.shortest > max(together, t.shortest/10) {
		t.onOtherEnd()
		t.shortest, t.longest = wait, wait
	}
	if t.count == 0 || (began.Since(t.began) > together && now.Since(t.ended) > together) {
		t.count, t.began, t.ended = t.count+1, began, now
	}
}

// onOtherEnd follows a call that has ended without an answer, but not after the same wait.
func (t *Throttle) onOtherEnd() {
	if t.count > 0 {
		t.count, t.changes = 0, t.changes+1
	}
}

// Admit returns 0 if a call may pass now, and else when the next one may.
func (t *Throttle) Admit(now base.Instant) base.Instant {
	if next := t.admittedAt.Add(min(t.shortest, maxThrottleInterval)); t.admittedAt != 0 && now < next {
		return next
	}
	t.admittedAt = now
	return 0
}

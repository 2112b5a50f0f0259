package outcome

import (
	"fmt"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file tells a caller who has given up on a hanging call from one who has merely left. See
// "Abandoned calls" in docs/internals/protocol.md.

const (
	shortestHang = 250 * time.Millisecond
	// Equal timeouts can differ by a tenth, and by this time.
	patienceMargin = 100 * time.Millisecond
	// The longest success is remembered for one to two of these periods.
	normalPeriod = 10 * time.Minute
	// Calls that are cancelled within this time after one that has counted belong to its group.
	groupTime = 50 * time.Millisecond
)

// Deliveries are the moments at which a call has handed something to its caller.
type Deliveries struct {
	lastAt     base.Instant
	longestGap time.Duration
	// The sum of the process's stalls at lastAt.
	stalled time.Duration
}

// Note adds a delivery of a call that was admitted at began.
func (d *Deliveries) Note(began, now base.Instant, stalled time.Duration) {
	d.stalled = stalled
	d.lastAt, d.longestGap = now, max(d.longestGap, now.Since(max(d.lastAt, began)))
}

// WereStalled reports whether stalls have taken over half of the time since the last delivery.
// The rule of lost time misses that, because it looks at the whole call.
func (d *Deliveries) WereStalled(now base.Instant, stalled time.Duration) bool {
	return d.lastAt != 0 && stalled-d.stalled > now.Since(d.lastAt)/2
}

// A HangRule knows how long the calls of one circuit normally take in this process.
type HangRule struct {
	// The longest successes of this period and of the previous one.
	longest, earlier time.Duration
	// It is 0 before the first success. Only a success begins a period, so an outage erases none.
	periodUntil base.Instant
	groupUntil  base.Instant
	// The longest abandoned call since the last success, or 0, and when it was cancelled.
	patience   time.Duration
	patienceAt base.Instant
}

// NoteSuccess takes the duration of a call that has succeeded at now.
func (h *HangRule) NoteSuccess(took time.Duration, now base.Instant) {
	if now >= h.periodUntil {
		h.longest, h.earlier, h.periodUntil = 0, h.longest, now.Add(normalPeriod)
	}
	h.longest, h.patience = max(h.longest, took), 0
}

// Counts reports whether a call that is cancelled now is a timeout. No call may have succeeded
// since it began.
func (h *HangRule) Counts(began base.Instant, delivered Deliveries, now base.Instant) bool {
	ran, normal := now.Since(max(began, delivered.lastAt)), max(h.longest, h.earlier)
	if h.periodUntil == 0 || ran <= max(shortestHang, normal/10*9, 2*delivered.longestGap) {
		return false
	}
	// A timeout repeats. If callers wait longer and longer, the calls may only be long.
	var isTimeout bool
	if h.patience == 0 || ran > h.patience/10*11+patienceMargin {
		isTimeout = h.patience == 0 && ran > 2*normal
		h.patience, h.patienceAt = ran, now
	} else {
		isTimeout = began >= h.patienceAt && ran > h.patience/2
	}
	if !isTimeout || now < h.groupUntil {
		return false
	}
	h.groupUntil = now.Add(groupTime)
	return true
}

// Abandoned is the outcome of a call for which Counts is true.
func Abandoned(after time.Duration) Outcome {
	reason := fmt.Sprintf("abandoned after %.3f s", after.Seconds())
	return Outcome{Kind: Failed, Cancelled: true, Reason: reason, Class: ClassTimeout}
}

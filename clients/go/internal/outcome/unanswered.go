package outcome

import (
	"sync/atomic"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file counts the calls that get no answer, for the status of the circuit. See "Cancelled
// calls" in docs/internals/protocol.md.

const (
	// Regular reports closer together than this, as by a flush, say nothing about missing answers.
	minAnswerCheck = 500 * time.Millisecond
	// Calls that still run are reported again after this time.
	repeatUnanswered = 10 * time.Second
	// They are forgotten if nothing changes for this long, since a program can fail to end a call.
	forgetUnanswered = 10 * time.Minute
)

// Unanswered needs the gate's lock, except for Admitted.
type Unanswered struct {
	Admitted atomic.Uint64
	ended    uint64
	// The calls that were cancelled since the last answer.
	cancelled uint64
	Throttle  Throttle
	// Whether a call was answered since the last check, and whether calls waited at that check.
	hasAnswer, hadCalls bool
	nextCheck           base.Instant
	// What was last reported, with the times of its first and of its last report.
	reported        base.Unanswered
	firstAt, lastAt base.Instant
}

// OnAnswer follows a success, a failure or the first item of a stream.
func (u *Unanswered) OnAnswer() {
	if u.hasAnswer = true; u.cancelled > 0 {
		u.cancelled, u.Throttle = 0, Throttle{}
	}
}

// OnEnd follows each admitted call once: at its end, or at its first item if it is a stream.
func (u *Unanswered) OnEnd(o *Outcome, began base.Instant) {
	u.ended++
	switch {
	case o.Kind != Ignored:
		u.OnAnswer()
	case o.IsAbandoned && base.Now().Since(began) >= minWait:
		u.cancelled++
		u.Throttle.onCancel(began, base.Now())
	default:
		u.Throttle.onOtherEnd()
	}
}

// IsIdle reports whether Take has nothing to tell until the next call.
func (u *Unanswered) IsIdle() bool {
	return !u.hadCalls && u.cancelled == 0 && u.Admitted.Load() <= u.ended
}

// Take returns what a regular report must tell, or nil.
func (u *Unanswered) Take(now base.Instant) *base.Unanswered {
	if now < u.nextCheck {
		return nil
	}
	admitted := u.Admitted.Load()
	u.ended = min(u.ended, admitted)
	calls := base.Unanswered{Running: admitted - u.ended, Cancelled: u.cancelled}
	hasCalls := calls != base.Unanswered{}
	isSilent := hasCalls && u.hadCalls && !u.hasAnswer
	u.hasAnswer, u.hadCalls, u.nextCheck = false, hasCalls, now.Add(minAnswerCheck)
	switch {
	case !isSilent:
		u.reported = base.Unanswered{}
		return nil
	case calls != u.reported:
		u.reported, u.firstAt = calls, now
	case now.Since(u.firstAt) >= forgetUnanswered:
		u.ended = admitted
		return nil
	case calls.Running == 0 || now.Since(u.lastAt) < repeatUnanswered:
		return nil
	}
	u.lastAt = now
	return new(calls)
}

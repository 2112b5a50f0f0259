package admission

import (
	"cmp"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file makes the error of a rejected call: its cause, its reason and its time to retry. An
// outage can reject thousands of calls a second, so equal rejections share one error value.

// A rejected call that has no better hint can be tried again after this time.
const retrySoon = 100 * time.Millisecond

// An older failure does not explain why rejections begin.
const recentFailureAge = time.Minute

// A Cause says what has stopped a call. brama.Cause has the same values.
type Cause string

const (
	causeOpen       Cause = "open"
	causeHalfOpen   Cause = "half_open"
	causeForced     Cause = "forced"
	causeSuspended  Cause = "suspended"
	causeShedding   Cause = "shedding"
	causeRamp       Cause = "ramp"
	causeHold       Cause = "hold"
	causeOffline    Cause = "offline"
	causeUnanswered Cause = "unanswered"

	// rejectIn replaces causeState with causeOpen or causeHalfOpen.
	causeState Cause = ""
)

var explanations = map[Cause]string{
	causeOpen:      "its calls have failed, or somebody has opened it",
	causeHalfOpen:  "it admits only probes",
	causeForced:    "an operator has forced the circuit open",
	causeSuspended: "the cluster has suspended this client, because its calls fail",
	causeRamp:      "the circuit has just closed, and allows only a part of the calls",
	causeHold:      "the calls of this client have failed, and the cluster has not answered yet",
	causeOffline:   "this client decides without the cluster",
	causeUnanswered: "the last calls of this client were cancelled after the same wait, without an answer; " +
		"if they are long polls, exempt the circuit with `brama mode NAME forced_closed`",
}

type Rejection struct {
	Circuit base.Name
	State   base.State
	Cause   Cause
	// Reason is mostly the last failure, and can be private.
	Reason string
	Retry  RetryHint
	// Message is the cluster's own explanation, and SheddingCause says why it sheds. Both can be "".
	Message, SheddingCause string
}

// Explanation begins with a colon, or is empty. It has nothing private.
func (r Rejection) Explanation() string {
	if why := cmp.Or(r.Message, explanations[r.Cause]); why != "" {
		return ": " + why
	}
	return ""
}

// A RetryHint says when to try again: at a fixed time, or after a pause that counts from the moment
// of asking. If it has both, the later one applies.
type RetryHint struct {
	at    base.Instant
	pause time.Duration
}

// Remaining is the time from now until a call can be admitted. ok is false if it has no end.
func (h RetryHint) Remaining() (wait time.Duration, ok bool) {
	if h.at == base.Never {
		return 0, false
	}
	return max(h.at.Since(base.Now()), h.pause), true
}

func (g *Gate) reject(cause Cause, reason string, retry RetryHint) (*grant, base.Instant) {
	return g.rejectIn(g.state, cause, reason, retry)
}

// rejectIn sets g.rejection, and returns what decide returns for a rejection.
func (g *Gate) rejectIn(state base.State, cause Cause, reason string, retry RetryHint) (*grant, base.Instant) {
	next := Rejection{Circuit: g.name, State: state, Cause: cause, Reason: reason, Retry: retry}
	switch {
	case cause == causeShedding:
		next.Message, next.SheddingCause = g.view.shedding.Reason, g.view.rejection.Cause
	case cause == causeSuspended:
		next.Message = g.suspensionMessage
	case cause == causeState && state == base.StateHalfOpen:
		next.Cause = causeHalfOpen
	case cause == causeState:
		next.Cause = causeOpen
	}
	if g.rejectionError == nil || g.rejection != next {
		g.rejection, g.rejectionError = next, g.env.NewError(next)
	}
	if !g.rejecting {
		now := base.Now()
		g.rejecting = true
		g.env.RejectionLog.note(&g.logged, &g.rejection, g.recentFailure(now), now)
		g.awaitRampEnd(now)
	}
	return nil, 0
}

// recentFailure is the cleaned text of this process's last failure, or "".
func (g *Gate) recentFailure(now base.Instant) string {
	if now.Since(g.lastFailedAt) > recentFailureAge {
		return ""
	}
	return base.Escaped(g.lastText.Cleaned())
}

// awaitRampEnd causes a refresh at the end of a ramp, so that the log learns of it without a call.
func (g *Gate) awaitRampEnd(now base.Instant) {
	if now < g.view.rampUntil {
		g.timed.alarm.RingBy(g.view.rampUntil)
	}
}

// countRejection counts the call that reject has refused, and returns its error.
func (g *Gate) countRejection(now base.Instant) error {
	g.rejections.Add(1)
	g.backOff(now)
	if cause := g.rejection.Cause; cause != causeForced && cause != causeRamp && cause != causeShedding && cause != causeUnanswered {
		g.shadow.add(1, false, &g.view.offline, now)
	}
	return g.rejectionError
}

package brama

import (
	"cmp"
	"time"
)

// A rejected call that has no better hint can be tried again after this time.
const retrySoon = 100 * time.Millisecond

// A rejectionCause says what has stopped a call. brama.Cause has the same values.
type rejectionCause string

const (
	causeOpen      rejectionCause = "open"
	causeHalfOpen  rejectionCause = "half_open"
	causeForced    rejectionCause = "forced"
	causeSuspended rejectionCause = "suspended"
	causeShedding  rejectionCause = "shedding"
	causeRamp      rejectionCause = "ramp"
	causeHold      rejectionCause = "hold"
	causeOffline   rejectionCause = "offline"

	// rejectIn replaces causeState with causeOpen or causeHalfOpen.
	causeState rejectionCause = ""
)

var explanations = map[rejectionCause]string{
	causeOpen:      "its calls have failed, or somebody has opened it",
	causeHalfOpen:  "it admits only probes",
	causeForced:    "an operator has forced the circuit open",
	causeSuspended: "the cluster has suspended this client, because its calls fail",
	causeRamp:      "the circuit has just closed, and allows only a part of the calls",
	causeHold:      "the calls of this client have failed, and the cluster has not answered yet",
	causeOffline:   "this client decides without the cluster",
}

// A gateRejection says why a gate has not admitted a call.
type gateRejection struct {
	Circuit name
	State   circuitState
	Cause   rejectionCause
	// Reason is mostly the last failure, and can be private.
	Reason string
	Retry  retryHint
	// Shedding is what the cluster says about its shedding, or "".
	Shedding string
}

// explanation begins with a colon, or is empty. It has nothing private.
func (r gateRejection) explanation() string {
	if why := cmp.Or(r.Shedding, explanations[r.Cause]); why != "" {
		return ": " + why
	}
	return ""
}

// A retryHint is a point in time, or a pause from each rejection on.
type retryHint struct {
	at    instant
	pause time.Duration
}

// remaining is the time from now until a call can be admitted. ok is false if it has no end.
func (h retryHint) remaining() (wait time.Duration, ok bool) {
	if h.at == never {
		return 0, false
	}
	return max(h.at.since(clock()), h.pause), true
}

func (g *gate) reject(cause rejectionCause, reason string, retry retryHint) (*grant, instant) {
	return g.rejectIn(g.state, cause, reason, retry)
}

// rejectIn allocates only if the error differs from the last one.
func (g *gate) rejectIn(state circuitState, cause rejectionCause, reason string, retry retryHint) (*grant, instant) {
	next := gateRejection{Circuit: g.name, State: state, Cause: cause, Reason: reason, Retry: retry}
	switch {
	case cause == causeShedding:
		next.Shedding = g.view.shedding.Reason
	case cause == causeState && state == stateHalfOpen:
		next.Cause = causeHalfOpen
	case cause == causeState:
		next.Cause = causeOpen
	}
	if g.rejectionError == nil || g.rejection != next {
		g.rejection, g.rejectionError = next, g.env.NewError(next)
	}
	if !g.rejecting {
		now := clock()
		g.rejecting = true
		g.env.RejectionLog.note(&g.logged, &g.rejection, now)
		g.awaitRampEnd(now)
	}
	return nil, 0
}

// awaitRampEnd causes a refresh at the end of a ramp, so that the log learns of it without a call.
func (g *gate) awaitRampEnd(now instant) {
	if now < g.view.rampUntil {
		g.checkSlowCallsAt(g.view.rampUntil)
	}
}

// countRejection needs the lock.
func (g *gate) countRejection(now instant) error {
	g.rejections.Add(1)
	if cause := g.rejection.Cause; cause != causeForced && cause != causeRamp && cause != causeShedding {
		g.own.add(1, false, &g.view.offline, now)
	}
	return g.rejectionError
}

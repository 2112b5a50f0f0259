package brama

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"time"
)

var (
	// ErrRejected matches each [RejectedError].
	ErrRejected = errors.New("brama: the circuit rejected the call")
	// ErrOpenState matches the rejections of an open circuit.
	ErrOpenState = errors.New("brama: the circuit is open")
	// ErrTooManyRequests matches all other rejections: the circuit admits only some calls now.
	ErrTooManyRequests = errors.New("brama: the circuit admits only some calls")
	// ErrConfig matches the errors about an invalid setting, name or policy.
	ErrConfig = errors.New("brama: invalid configuration")
	// ErrClosed matches the errors of requests that [Client.Close] has prevented or ended.
	ErrClosed = errors.New("brama: the client is closed")
	// ErrDropped says that the client has given up outcomes. Its log has the cause.
	ErrDropped = errors.New("brama: outcomes were dropped")
)

// A RejectedError says that a circuit did not admit a call, so the call was not made. Several
// calls can get the same value: do not change it. Its text names the cause, such as a suspension.
type RejectedError struct {
	Circuit string
	Scope   string
	State   State
	// Reason is mostly the last failure. It can come from another program, so Error leaves it out.
	Reason string
	Cause  Cause

	retry retryHint
	// What Brama says about its shedding.
	shedding string
}

// A Cause says what has stopped a call: see docs/operate/rejected.md.
type Cause string

// The causes of a [RejectedError].
const (
	CauseOpen      Cause = "open"
	CauseHalfOpen  Cause = "half_open"
	CauseForced    Cause = "forced"
	CauseSuspended Cause = "suspended"
	CauseShedding  Cause = "shedding"
	CauseRamp      Cause = "ramp"
	CauseHold      Cause = "hold"
	CauseOffline   Cause = "offline"

	// The gate replaces it with CauseOpen or CauseHalfOpen.
	causeState Cause = ""
)

var explanations = map[Cause]string{
	CauseOpen:      "its calls have failed, or somebody has opened it",
	CauseHalfOpen:  "it admits only probes",
	CauseForced:    "an operator has forced the circuit open",
	CauseSuspended: "the cluster has suspended this client, because its calls fail",
	CauseRamp:      "the circuit has just closed, and allows only a part of the calls",
	CauseHold:      "the calls of this client have failed, and the cluster has not answered yet",
	CauseOffline:   "this client decides without the cluster",
}

// A retryHint is a point in time, or a pause from each rejection on.
type retryHint struct {
	at    instant
	pause time.Duration
}

func (e *RejectedError) Error() string {
	why := ""
	if e.Cause != CauseOpen && e.Cause != CauseHalfOpen {
		why = e.explanation()
	}
	cause := cmp.Or(e.Cause, Cause(e.State))
	return fmt.Sprintf("brama: the circuit %s (%s) rejected the call%s", name{e.Scope, e.Circuit}, cause, why)
}

// explanation begins with a colon, or is empty. It has nothing private.
func (e *RejectedError) explanation() string {
	if why := cmp.Or(e.shedding, explanations[e.Cause]); why != "" {
		return ": " + why
	}
	return ""
}

// Is matches [ErrRejected], and either [ErrOpenState] or [ErrTooManyRequests].
func (e *RejectedError) Is(target error) bool {
	if e.State == StateOpen {
		return target == ErrRejected || target == ErrOpenState
	}
	return target == ErrRejected || target == ErrTooManyRequests
}

// RetryAfter is the time from now until a call can be admitted again. ok is false if only an
// operator ends the rejections. Under a limit, each rejection has its own time, so that jobs
// return one after the other. After the open period, the time grows while the probe runs.
func (e *RejectedError) RetryAfter() (wait time.Duration, ok bool) {
	if e.retry.at == never {
		return 0, false
	}
	return max(e.retry.at.since(clock()), e.retry.pause), true
}

// A ClusterError says that the cluster refused a request or did not answer. A guarded call never
// returns one.
type ClusterError struct {
	// Node is the endpoint of the last attempt.
	Node string
	// Reason is one of errors.proto, such as "PERMISSION_DENIED", or "NOT_CONNECTED". It is empty
	// if a proxy has answered.
	Reason string
	// Status is that of HTTP, or 0 without an error response.
	Status int
	Err    error
}

const (
	reasonNotConnected = "NOT_CONNECTED"
	reasonNoLeader     = "NO_LEADER"
	reasonUnknown      = "OUTCOME_UNKNOWN"
)

func (e *ClusterError) Error() string { return fmt.Sprintf("brama: node %s: %v", e.Node, e.Err) }

func (e *ClusterError) Unwrap() error { return e.Err }

// MaybeApplied reports whether the request can have had its effect.
func (e *ClusterError) MaybeApplied() bool {
	return !e.busy() && (e.Reason == reasonUnknown || e.Status >= 500)
}

func (e *ClusterError) busy() bool {
	switch e.Reason {
	case reasonNotConnected, reasonNoLeader, "NO_ROOM", "OVERLOADED", "STOPPING", "TOO_MANY_SESSIONS":
		return true
	}
	return e.Status == http.StatusRequestTimeout || e.Status == http.StatusTooManyRequests
}

// isDown reports whether the connection was refused or reset, or the name has no address. A node
// that is only silent can still answer.
func (e *ClusterError) isDown() bool {
	found := inspect(e.Err)
	return e.Status == 0 && (e.Reason == reasonNotConnected || e.Reason == reasonUnknown) && !found.timeout && !found.deadline
}

// temporary reports whether the same request can succeed later, or on another node.
func (e *ClusterError) temporary() bool {
	return e.busy() || e.MaybeApplied() || e.Status == http.StatusUnauthorized
}

func configError(format string, arguments ...any) error {
	return fmt.Errorf("%w: %w", ErrConfig, fmt.Errorf(format, arguments...))
}

package brama

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
	"brama.example/brama.git/clients/go/internal/transport"
)

var (
	// ErrRejected matches each [RejectedError].
	ErrRejected = base.ErrRejected
	// ErrOpenState matches the rejections of an open circuit.
	ErrOpenState = errors.New("brama: the circuit is open")
	// ErrTooManyRequests matches all other rejections: the circuit admits only some calls now.
	ErrTooManyRequests = errors.New("brama: the circuit admits only some calls")
	// ErrConfig matches the errors about an invalid setting, name or policy.
	ErrConfig = base.ErrConfig
	// ErrClosed matches the errors of requests and waits that [Client.Close] has prevented or ended.
	ErrClosed = base.ErrClosed
	// ErrDropped says that the client has given up outcomes. Its log has the cause.
	ErrDropped = base.ErrDropped
	// ErrStreamTimeout ends a stream whose first or next item has not come in time: see
	// [Settings.StreamTimeout]. It matches [context.DeadlineExceeded].
	ErrStreamTimeout = fmt.Errorf("brama: the stream has sent no item in time: %w", context.DeadlineExceeded)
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
	// SheddingCause says why the circuit sheds calls. It is empty unless Cause is CauseShedding,
	// and with nodes before 0.15.0.
	SheddingCause SheddingCause

	retry admission.RetryHint
	// message is the cluster's own explanation, or "".
	message string
}

func newRejectedError(r admission.Rejection) error {
	return &RejectedError{r.Circuit.Identifier, r.Circuit.Scope, State(r.State), r.Reason, Cause(r.Cause), SheddingCause(r.SheddingCause), r.Retry, r.Message}
}

// A Cause says what has stopped a call: see docs/operate/troubleshooting.md.
type Cause string

// The causes of a [RejectedError].
const (
	CauseOpen       Cause = "open"
	CauseHalfOpen   Cause = "half_open"
	CauseForced     Cause = "forced"
	CauseSuspended  Cause = "suspended"
	CauseShedding   Cause = "shedding"
	CauseRamp       Cause = "ramp"
	CauseHold       Cause = "hold"
	CauseOffline    Cause = "offline"
	CauseUnanswered Cause = "unanswered"
)

// A SheddingCause says why an adaptive circuit admits only some calls.
type SheddingCause string

// The values of [RejectedError.SheddingCause].
const (
	SheddingOutage   SheddingCause = "outage"   // The dependency is down.
	SheddingOverload SheddingCause = "overload" // It cannot take all calls.
	SheddingQuota    SheddingCause = "quota"    // It throttles calls, as with the status 429.
	SheddingYielding SheddingCause = "yielding" // Other services have priority over this one.
)

func (e *RejectedError) Error() string {
	why := ""
	if e.Cause != CauseOpen && e.Cause != CauseHalfOpen {
		why = admission.Rejection{Cause: admission.Cause(e.Cause), Message: e.message}.Explanation()
	}
	cause := cmp.Or(e.Cause, Cause(e.State))
	return fmt.Sprintf("brama: the circuit %s (%s) rejected the call%s", base.Name{Scope: e.Scope, Identifier: e.Circuit}, cause, why)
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
	return e.retry.Remaining()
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

func (e *ClusterError) Error() string { return (*transport.Error)(e).Error() }

func (e *ClusterError) Unwrap() error { return e.Err }

// MaybeApplied reports whether the request can have had its effect.
func (e *ClusterError) MaybeApplied() bool { return (*transport.Error)(e).MaybeApplied() }

// publicError gives the error of a node its public type, and returns any other error as it is.
// The internal packages never wrap such an error.
func publicError(err error) error {
	if failed, ok := err.(*transport.Error); ok {
		return (*ClusterError)(failed)
	}
	return err
}

// A Failure is an error that says more about a failed call. It can be anywhere in the chain of the
// call's error.
type Failure struct {
	Err error
	// Class is for [Policy.Classes]. If it is empty, the client derives it from Err.
	Class string
	// RetryAfter is when the dependency wants the next call. See [Policy.HonorRetryAfter].
	RetryAfter time.Duration
	// Reason is what the whole fleet can read about the failure, without the secrets that the client
	// finds in it. If it is empty, the client derives it from Err: see [Config.Reasons].
	Reason string
}

func (f *Failure) Error() string {
	if f.Err == nil {
		return cmp.Or(f.Reason, "the call has failed")
	}
	return f.Err.Error()
}

func (f *Failure) Unwrap() error { return f.Err }

// A StatusError stands for a response that a [Transport] counts as a failure.
type StatusError struct {
	Code int
}

func (e *StatusError) Error() string { return outcome.StatusText(e.Code) }

// StatusCode is Code. The class of each error with this method is its result.
func (e *StatusError) StatusCode() int { return e.Code }

func init() {
	outcome.Recognize(outcome.OwnErrors{
		Failure: reflect.TypeFor[*Failure](), Rejection: reflect.TypeFor[*RejectedError](),
		ReadFailure: func(err error) (string, string, time.Duration) {
			known := err.(*Failure)
			return known.Reason, known.Class, known.RetryAfter
		},
		ReadRejection: func(err error) base.Name {
			known := err.(*RejectedError)
			return base.Name{Scope: known.Scope, Identifier: known.Circuit}
		},
	})
}

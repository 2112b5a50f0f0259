package brama

import (
	"context"
	"errors"
)

// Execute makes the call if the circuit admits it, and returns its results unchanged. Otherwise
// the error is a [*RejectedError], or that of ctx if ctx ends before the call begins.
//
// [Call.Done] says how the error counts. A panic is a failure, and passes through.
func Execute[T any](ctx context.Context, circuit *Circuit, work func(context.Context) (T, error)) (T, error) {
	return ExecuteWithFallback(ctx, circuit, work, nil)
}

// ExecuteWithFallback is like [Execute], but returns the results of fallback if the circuit rejects
// the call. The errors of work do not reach fallback.
func ExecuteWithFallback[T any](
	ctx context.Context, circuit *Circuit,
	work func(context.Context) (T, error), fallback func(context.Context, *RejectedError) (T, error),
) (result T, err error) {
	call, err := circuit.Allow(ctx)
	if err != nil {
		if rejection, ok := err.(*RejectedError); ok && fallback != nil {
			return fallback(ctx, rejection)
		}
		return result, err
	}
	defer call.failIfRunning()
	result, err = work(ctx)
	call.Done(err)
	return result, err
}

// Do is [Execute] for a call without a result.
func (c *Circuit) Do(ctx context.Context, work func(context.Context) error) error {
	call, err := c.Allow(ctx)
	if err != nil {
		return err
	}
	defer call.failIfRunning()
	err = work(ctx)
	call.Done(err)
	return err
}

// Allow is the first of two steps. If the error is nil, make the call and end it with [Call.Done]
// or [Call.Ignore]. The error is a [*RejectedError], or that of ctx.
//
// Allow waits only for the first state of the circuit, for the permit of a probe, or after enough
// failures of this process to open the circuit. It waits for at most [Config.AcquireTimeout].
func (c *Circuit) Allow(ctx context.Context) (Call, error) {
	if err := ctx.Err(); err != nil {
		return Call{}, err
	}
	admitted, err := c.gate.admit(ctx)
	if err != nil {
		return Call{}, err
	}
	return Call{c, ctx, admitted}, nil
}

// A Call is an admitted call. Only its first end counts, so it is safe to defer Ignore. A copy does
// not know that the original has ended: pass a pointer.
type Call struct {
	circuit *Circuit // nil after the end.
	ctx     context.Context
	ticket  ticket
}

// Done ends the call with its error. The first of these rules that applies decides:
//
//   - A call with an error is ignored if its caller has cancelled it, so do not cancel the context
//     of Allow before Done. A passed deadline is no cancellation.
//   - It is ignored if the error is the rejection of another circuit, or if IsExcluded says so.
//   - It is a success if IsSuccessful says so. Without that function, it is one if err is nil.
//   - It is a failure. A [*Failure] in the chain of err says more about it.
func (c *Call) Done(err error) {
	circuit := c.circuit
	switch {
	case circuit == nil:
	case err != nil && (isCancelled(c.ctx, err) || errors.Is(err, ErrRejected)),
		circuit.isExcluded != nil && circuit.isExcluded(err):
		c.end(outcome{kind: ignored})
	case circuit.isSuccessful == nil && err == nil,
		circuit.isSuccessful != nil && circuit.isSuccessful(err):
		c.end(outcome{kind: succeeded})
	default:
		c.end(outcome{kind: failed, failure: describe(c.ctx, err)})
	}
}

// Ignore ends the call as neither a success nor a failure. A probe returns its permit.
func (c *Call) Ignore() { c.end(outcome{kind: ignored}) }

func (c *Call) failIfRunning() {
	if c.circuit != nil {
		c.end(outcome{kind: failed, failure: failure{reason: "the call has panicked", class: "panic"}})
	}
}

func (c *Call) end(o outcome) {
	if circuit := c.circuit; circuit != nil {
		c.circuit = nil
		circuit.gate.end(c.ticket, o)
	}
}

// Libraries such as gRPC have an error of their own for a cancellation, so ctx matters too.
func isCancelled(ctx context.Context, err error) bool {
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return false
	case ctx.Err() != nil:
		return !errors.Is(ctx.Err(), context.DeadlineExceeded) && !errors.Is(context.Cause(ctx), context.DeadlineExceeded)
	}
	return errors.Is(err, context.Canceled)
}

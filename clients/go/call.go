package brama

import (
	"context"
	"net/http"
	"reflect"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// Execute makes the call if the circuit admits it, and returns its results unchanged. Otherwise
// the error is a [*RejectedError], or that of ctx if ctx ends before the call begins.
//
// work gets [Call.Context], and [Call.Done] says how its error counts. A panic is a failure, and
// passes through. The call ends when work returns. For a stream, use [Stream] or [ExecuteStream].
//
// A returned response of net/http, or of a library such as resty, counts as with a [Transport]. The
// call of an [*http.Response] ends with its body, so close that. A returned query that has not run
// is ignored.
func Execute[T any](ctx context.Context, circuit *Circuit, work func(context.Context) (T, error)) (T, error) {
	return ExecuteWithFallback(ctx, circuit, work, nil)
}

// ExecuteWithFallback is like [Execute], but returns the results of fallback if the circuit rejects
// the call. The errors of work do not reach fallback.
func ExecuteWithFallback[T any](
	ctx context.Context, circuit *Circuit,
	work func(context.Context) (T, error), fallback func(context.Context, *RejectedError) (T, error),
) (result T, err error) {
	var call Call
	circuit = circuit.current()
	if err := call.begin(ctx, circuit, limits{whole: circuit.limits.whole}); err != nil {
		if rejection, ok := err.(*RejectedError); ok {
			if fallback != nil {
				result, err = fallback(ctx, rejection)
			}
			if err != nil {
				circuit.noteUnanswered(rejection, &call.ticket)
			}
		}
		return result, err
	}
	defer call.failIfRunning()
	if call.ticket.NeedsGoroutine() {
		defer call.ticket.MarkGoroutine()()
	}
	result, err = work(call.ctx)
	if t := reflect.TypeOf(result); outcome.CanHideWork(t) && err == nil && !circuit.client.unseen.IsHarmless(&circuit.shared.results, t) {
		call.endWithResult(result)
	} else {
		call.Done(err)
	}
	return result, err
}

// Do is [Execute] for a call without a result.
func (c *Circuit) Do(ctx context.Context, work func(context.Context) error) error {
	_, err := Execute(ctx, c, func(ctx context.Context) (struct{}, error) { return struct{}{}, work(ctx) })
	return err
}

// Allow is the first of two steps. If the error is nil, make the call with [Call.Context], and end
// it with [Call.Done] or [Call.Ignore]. The error is a [*RejectedError], or that of ctx.
//
// Allow waits only for the first state of the circuit, for the permit of a probe, or after enough
// failures of this process to open the circuit. It waits for at most [Config.AcquireTimeout], and
// for a tenth of the time until the call's deadline, or a quarter for a permit. If the rejection of
// a call has cancelled a probe that began with it, as in an errgroup, such calls wait for the next
// probe. After 30 s or a quarter of their time, eight of them pass. The others wait for at most
// their whole time, or for 2 minutes without a limit.
func (c *Circuit) Allow(ctx context.Context) (call Call, err error) {
	err = c.allow(ctx, &call, limits{whole: c.limits.whole})
	return call, err
}

func (c *Circuit) allow(ctx context.Context, call *Call, within limits) error {
	c = c.current()
	err := call.begin(ctx, c, within)
	if rejection, ok := err.(*RejectedError); ok {
		c.noteUnanswered(rejection, &call.ticket)
	}
	return err
}

// noteUnanswered follows a rejection that no fallback has answered with a value.
func (c *Circuit) noteUnanswered(rejection *RejectedError, t *admission.Ticket) {
	if rejection.State == StateHalfOpen {
		c.gate.NoteUnanswered(t)
	}
}

// A Call is an admitted call. Only its first end counts, so it is safe to defer Ignore. A copy does
// not know that the original has ended: pass a pointer.
type Call struct {
	circuit *Circuit // nil after the end.
	ctx     context.Context
	ticket  admission.Ticket
	limit   *callLimit // nil without a timeout.
}

func (c *Call) begin(ctx context.Context, circuit *Circuit, within limits) (err error) {
	if err = ctx.Err(); err != nil {
		return err
	}
	if err = circuit.gate.Admit(ctx, &c.ticket, within.first()); err != nil {
		if rejection, ok := err.(*RejectedError); ok {
			circuit.afterCall(ctx, outcome.Rejected, 0, rejection)
		}
		return err
	}
	c.start(ctx, circuit, within)
	return nil
}

// start follows the admission.
func (c *Call) start(ctx context.Context, circuit *Circuit, within limits) {
	c.circuit, c.ctx = circuit, c.ticket.Context(ctx)
	if within != (limits{}) {
		c.startLimit(within)
	}
}

// Context is the context for the work of the call. It has the deadline of [Settings.Timeout], and
// then it ends with the call. During a probe, calls of the same circuit that have this context are
// admitted, and count in the totals only. During any other call of an adaptive circuit, they share
// its slot, so neither a limit nor shedding rejects them. That ends when three of them have
// failed, or when the cluster stops the fleet.
func (c *Call) Context() context.Context { return c.ctx }

// Item says that the call is a stream and has received an item. Call it for each item, and end the
// call as usual. The first item is the dependency's answer: see docs/guide/streams.md. The client
// cannot tell when such a call is waiting, so [Settings.StreamTimeout] does not apply to it.
func (c *Call) Item() {
	if c.circuit != nil && c.limit.stop() {
		c.circuit.gate.Item(&c.ticket)
	} else if c.circuit != nil {
		c.Ignore() // The limit replaces this outcome with its timeout.
	}
}

// Done ends the call with its error. The first of these rules that applies decides:
//
//   - A call that has passed [Settings.Timeout] without an item is a failure of the class timeout.
//   - A call with an error is ignored if its caller has cancelled it: see [Config.DropLimit]. So
//     do not cancel the context of Allow before Done. A passed deadline is no cancellation.
//   - It is ignored if the error is the rejection of another circuit, or if IsExcluded says so.
//   - It is a success if IsSuccessful says so. Without that function, it is one if err is nil.
//   - It is ignored if net/http or grpc-go has found the request invalid, or if a limiter, a pool or
//     a breaker of this process has refused it at once. The timeout of go-redis's pool is ignored
//     only if a call of the circuit has succeeded in this process meanwhile.
//   - It is a failure. A [*Failure] in the chain of err says more about it.
//
// A timeout is ignored if the wait of Allow has taken over a tenth of the call's time, or if that
// wait and the stalls of the process have taken over half of it.
func (c *Call) Done(err error) {
	if c.circuit == nil {
		return
	}
	o := outcome.Outcome{Kind: outcome.Succeeded}
	if rules := &c.circuit.classifier; err != nil || rules.IsExcluded != nil || rules.IsSuccessful != nil {
		o = rules.Classify(c.ctx, err, c.asEnded(nil))
	}
	c.end(&o)
}

// asEnded takes the response for which the call's error stands, or nil.
func (c *Call) asEnded(response *http.Response) outcome.EndedCall {
	g := c.circuit.gate
	return outcome.EndedCall{AdmittedAt: c.ticket.AdmittedAt, SawSuccess: g.SawSuccess(&c.ticket), ReportsLoad: g.ReportsLoad(), Response: response}
}

// Ignore ends the call as neither a success nor a failure. A probe returns its permit.
func (c *Call) Ignore() {
	c.end(&outcome.Outcome{Kind: outcome.Ignored, Cancelled: c.ticket.IsProbe() && outcome.IsCancelled(c.ctx)})
}

func (c *Call) failIfRunning() {
	if c.circuit != nil {
		c.end(&outcome.Outcome{Kind: outcome.Failed, Reason: "the call has panicked", Class: "panic"})
	}
}

func (c *Call) end(o *outcome.Outcome) {
	circuit := c.circuit
	if circuit == nil {
		return
	}
	if c.circuit = nil; o.Kind == outcome.Failed {
		circuit.shared.endUnreadBefore(c.ticket.AdmittedAt)
	}
	if c.limit == nil {
		o.Kind = circuit.gate.End(&c.ticket, o)
	} else {
		o.Kind = c.limit.end(&c.ticket, o)
	}
	circuit.afterCall(c.ctx, o.Kind, c.ticket.AdmittedAt, nil)
}

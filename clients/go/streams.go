package brama

import (
	"cmp"
	"context"
	"io"
	"iter"
	"reflect"
	"sync"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// Stream guards the iterator that open returns. Each loop over the result is one call, whose first
// item is the dependency's answer: see docs/guide/streams.md. The context of open ends with the
// loop.
//
// The first error ends the stream, and counts as in [Call.Done]. If the circuit rejects the call,
// the only element has the [*RejectedError]. A loop that stops early is a success.
//
// [Settings.StreamTimeout] limits each wait for an item, and without it, [Settings.Timeout] does.
// Neither limits the whole stream, or counts the time in the body of the loop.
func Stream[T any](ctx context.Context, circuit *Circuit, open func(context.Context) iter.Seq2[T, error]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var call Call
		err := circuit.allow(ctx, &call, limits{wait: cmp.Or(circuit.limits.wait, circuit.limits.whole)})
		if err == nil {
			err = relay(&call, open, yield)
		}
		if err != nil {
			yield(*new(T), err)
		}
	}
}

// relay yields the items of an admitted call, ends it, and returns the error for the reader.
func relay[T any](call *Call, open func(context.Context) iter.Seq2[T, error], yield func(T, error) bool) (err error) {
	ctx, cancel := context.WithCancel(call.ctx)
	defer cancel()
	isWaiting, isLate, unmark := true, false, call.markGoroutine()
	defer func() {
		// A panic of the reader says nothing about the dependency.
		if unmark(); !isWaiting {
			call.Ignore()
		}
		call.failIfRunning()
	}()
	for item, failure := range open(ctx) {
		if err = failure; err != nil {
			break
		}
		unmark()
		if call.Item(); call.circuit == nil {
			break
		}
		if isWaiting = false; !yield(item, nil) {
			call.Done(nil)
			cancel() // The iterator may wait for this while it cleans up.
			return nil
		}
		isWaiting, isLate = true, call.await(0)
	}
	err = call.limit.explain(err)
	call.endAfterWait(err, isLate)
	return err
}

// Receive turns a stream with the method Recv, such as a server stream of gRPC, into an iterator
// for [Stream]. It takes both results of the function that opens the stream. The iterator ends at
// [io.EOF], and closes the stream if that is an [io.Closer].
func Receive[T any](stream interface{ Recv() (T, error) }, err error) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		if err != nil {
			yield(*new(T), err)
			return
		}
		if closer, ok := stream.(io.Closer); ok {
			defer closer.Close()
		}
		for {
			// A wrapped io.EOF is a cut connection, and no regular end.
			if item, err := stream.Recv(); err == io.EOF || !yield(item, err) || err != nil {
				return
			}
		}
	}
}

// ExecuteStream is [Execute] for work that reads a stream itself, and calls item for each item,
// which is [Call.Item]. [Settings.StreamTimeout] limits only the wait for the first one, because
// the client cannot tell later waits from the time that work spends on an item.
func ExecuteStream[T any](ctx context.Context, circuit *Circuit, work func(ctx context.Context, item func()) (T, error)) (result T, err error) {
	var call Call
	if err := circuit.allow(ctx, &call, circuit.limits); err != nil {
		return result, err
	}
	defer call.failIfRunning()
	unmark := call.markGoroutine()
	defer unmark()
	if result, err = work(call.ctx, func() { unmark(); call.Item() }); err != nil {
		err = call.limit.explain(err)
	} else if outcome.CanHideWork(reflect.TypeOf(result)) && call.circuit != nil {
		call.endWithResult(result)
	}
	call.Done(err)
	return result, err
}

// markGoroutine lets inner calls without a context find the call. A mark slows all calls of the
// circuit, so a stream removes it at its first item. unmark can run more than once.
func (c *Call) markGoroutine() (unmark func()) {
	if c.ticket.NeedsGoroutine() {
		return sync.OnceFunc(c.ticket.MarkGoroutine())
	}
	return func() {}
}

// await begins a wait for an item, of whose limit the time spent is used up. isLate says that the
// context has ended while the reader was busy.
func (c *Call) await(spent time.Duration) (isLate bool) {
	now := base.Now()
	if c.circuit != nil {
		c.circuit.gate.Await(&c.ticket, now)
	}
	if l := c.limit; l != nil && l.wait > 0 {
		l.start(&c.ticket, now.Add(l.wait-spent), true)
	}
	return c.ctx.Err() != nil
}

// endAfterWait is Done, but does not blame the dependency for the error of a late reader.
func (c *Call) endAfterWait(err error, isLate bool) {
	if err != nil && isLate {
		c.Ignore()
	}
	c.Done(err)
}

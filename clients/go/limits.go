package brama

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// limits are the timeouts of a whole call, and of each wait for an item. 0 means none.
type limits struct{ whole, wait time.Duration }

// first is the timeout for the result or the first item.
func (l limits) first() time.Duration {
	if l.wait == 0 || (l.whole > 0 && l.whole < l.wait) {
		return l.whole
	}
	return l.wait
}

// timeouts are the limits whose time is running, for all calls of a circuit. They share one alarm,
// because a timer for each call would cost more than the rest of the call.
type timeouts struct {
	alarm   base.Alarm
	mu      sync.Mutex
	running []*callLimit
}

// remove needs the lock.
func (s *timeouts) remove(l *callLimit) {
	last := len(s.running) - 1
	s.running[last].index = l.index
	s.running[l.index], s.running[last] = s.running[last], nil
	s.running = s.running[:last]
}

// expire counts the calls whose limits have passed, and returns when the next one will.
func (s *timeouts) expire(now base.Instant) base.Instant {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := base.Never
	for _, l := range slices.Backward(s.running) {
		if now < l.expireAt {
			next = min(next, l.expireAt)
			continue
		}
		if s.remove(l); !outcome.IsCancelled(l.ctx) {
			l.count(&l.ticket, new(l.timedOut()))
		}
		if l.isWait {
			go l.abort(ErrStreamTimeout) // Closing a body can block.
		}
	}
	return next
}

// A callLimit counts a call at its timeout, even if the call ignores its context. Its time runs
// only while the caller waits for the dependency. The methods for items accept a nil limit.
type callLimit struct {
	limits
	circuit *Circuit
	ctx     context.Context
	// timed is the context of the whole limit. abort ends that of the wait limit, and can be nil.
	timed timeoutContext
	abort context.CancelCauseFunc
	// The call has a body, which still needs the context and the limit after the call has ended.
	hasBody bool

	// The other fields need the lock of the circuit's timeouts. isWait says which limit is running.
	isWait, isCounted bool
	counted           outcome.Kind
	// expireAt is Never while the time is stopped. index is the place in timeouts.running.
	expireAt base.Instant
	index    int
	// A copy, because a Call can move.
	ticket admission.Ticket
}

func (c *Call) startLimit(within limits) {
	l, now := &callLimit{limits: within, circuit: c.circuit, expireAt: base.Never}, c.ticket.AdmittedAt
	if within.whole > 0 {
		l.timed.ctx, l.timed.deadline = c.ctx, now.Add(within.whole)
		c.ctx = &l.timed
	}
	if within.wait > 0 {
		c.ctx, l.abort = context.WithCancelCause(c.ctx)
	}
	c.limit, l.ctx = l, c.ctx
	l.start(&c.ticket, now.Add(within.first()), within.first() == within.wait)
}

// limitBody adds the wait limit to a call that began without it, because nothing showed that it
// would return a body. Its request lacks a context for that limit, so the limit closes the body.
func (c *Call) limitBody(body io.Closer, wait time.Duration) {
	if c.limit == nil {
		c.limit = &callLimit{circuit: c.circuit, ctx: c.ctx, hasBody: true, expireAt: base.Never}
	}
	c.limit.wait, c.limit.abort = wait, func(cause error) {
		if cause != nil {
			_ = body.Close() // The reader gets the cause.
		}
	}
}

// start does nothing once a limit has passed.
func (l *callLimit) start(t *admission.Ticket, expireAt base.Instant, isWait bool) {
	s := &l.circuit.shared.timeouts
	s.mu.Lock()
	defer s.mu.Unlock()
	if l.expireAt == base.Never && expireAt != base.Never {
		l.ticket, l.expireAt, l.isWait, l.index = *t, expireAt, isWait, len(s.running)
		s.running = append(s.running, l)
		s.alarm.RingBy(expireAt)
	}
}

// stop stops the time and returns true, unless the limit has passed.
func (l *callLimit) stop() bool {
	if l == nil {
		return true
	}
	l.circuit.shared.timeouts.mu.Lock()
	defer l.circuit.shared.timeouts.mu.Unlock()
	return l.isInTime(true)
}

// isInTime reports whether the limit has not passed, and can then stop its time. It needs the lock.
func (l *callLimit) isInTime(stops bool) bool {
	if l.expireAt == base.Never {
		return true
	}
	isInTime := base.Now() < l.expireAt
	if isInTime && stops {
		l.expireAt = base.Never
		l.circuit.shared.timeouts.remove(l)
	}
	return isInTime
}

// explain replaces what a stream has returned if its wait limit has passed.
func (l *callLimit) explain(err error) error {
	if !l.stop() && l.isWait {
		return ErrStreamTimeout
	}
	return err
}

func (l *callLimit) timedOut() outcome.Outcome {
	if l.isWait {
		return l.circuit.classifier.TimedOut("no item within", l.wait)
	}
	return l.circuit.classifier.TimedOut("no result within", l.whole)
}

// count needs the lock.
func (l *callLimit) count(t *admission.Ticket, o *outcome.Outcome) {
	if !l.isCounted {
		l.isCounted, l.counted = true, l.circuit.gate.End(t, o)
	}
}

// end returns as what the call has counted.
func (l *callLimit) end(t *admission.Ticket, o *outcome.Outcome) outcome.Kind {
	if !l.hasBody {
		defer l.cancel()
	}
	l.circuit.shared.timeouts.mu.Lock()
	defer l.circuit.shared.timeouts.mu.Unlock()
	if !l.isInTime(!l.hasBody) && !outcome.IsCancelled(l.ctx) {
		*o = l.timedOut()
	}
	l.count(t, o)
	return l.counted
}

// release stops the time, and ends the contexts.
func (l *callLimit) release() {
	if l != nil {
		l.stop()
		l.cancel()
	}
}

func (l *callLimit) cancel() {
	if l.timed.cancel(); l.abort != nil {
		l.abort(nil)
	}
}

// A timeoutContext behaves like the result of context.WithTimeout. It creates that context and its
// timer only when they are needed, so work that never waits, such as a cache hit, costs neither.
type timeoutContext struct {
	deadline base.Instant

	mu sync.Mutex
	// ctx is the parent while stop is nil.
	ctx         context.Context
	stop        context.CancelFunc
	isCancelled bool
}

func (c *timeoutContext) Deadline() (time.Time, bool) { return c.get(true).Deadline() }
func (c *timeoutContext) Done() <-chan struct{}       { return c.get(true).Done() }
func (c *timeoutContext) Err() error                  { return c.get(true).Err() }
func (c *timeoutContext) Value(key any) any           { return c.get(false).Value(key) }

func (c *timeoutContext) get(needsDeadline bool) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if needsDeadline && c.stop == nil {
		// The context must say that it was cancelled, even if its deadline has passed since.
		if c.isCancelled {
			c.ctx, c.stop = context.WithCancel(c.ctx)
			c.stop()
		}
		c.ctx, c.stop = context.WithTimeout(c.ctx, c.deadline.Since(base.Now()))
	}
	return c.ctx
}

func (c *timeoutContext) cancel() {
	c.mu.Lock()
	stop := c.stop
	c.isCancelled = true
	if c.mu.Unlock(); stop != nil {
		stop()
	}
}

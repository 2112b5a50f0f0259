package brama

import (
	"context"
	"io"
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

// A callLimit counts a call at its timeout, even if the call ignores its context. Its timer runs
// only while the caller waits for the dependency. The methods for items accept a nil limit.
type callLimit struct {
	limits
	circuit *Circuit
	ctx     context.Context
	// cancel and abort end the contexts of the two limits. Either can be nil.
	cancel context.CancelFunc
	abort  context.CancelCauseFunc
	// The call has a body, which still needs the context and the timer after the call has ended.
	hasBody bool

	mu    sync.Mutex
	timer *time.Timer
	// The timer has a copy of the ticket, because a Call can move.
	ticket admission.Ticket
	// expireAt is Never while the timer is stopped. isWait says which limit it enforces.
	expireAt          base.Instant
	isWait, isCounted bool
	counted           outcome.Kind
}

func (c *Call) startLimit(within limits) {
	l := &callLimit{limits: within, circuit: c.circuit, expireAt: base.Never}
	now := base.Now() // Read first, so that the limit has passed when its context ends.
	if within.whole > 0 {
		c.ctx, l.cancel = context.WithTimeout(c.ctx, within.whole)
	}
	if within.wait > 0 {
		c.ctx, l.abort = context.WithCancelCause(c.ctx)
	}
	c.limit, l.ctx = l, c.ctx
	l.start(&c.ticket, now, within.first(), within.first() == within.wait)
}

// limitBody adds the wait limit to a call that began without it, because nothing showed that it
// would return a body. Its request lacks a context for that limit, so the timer closes the body.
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
func (l *callLimit) start(t *admission.Ticket, now base.Instant, length time.Duration, isWait bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.expireAt != base.Never {
		return
	}
	if l.ticket, l.expireAt, l.isWait = *t, now.Add(length), isWait; l.timer == nil {
		l.timer = time.AfterFunc(length, l.expire)
	} else {
		l.timer.Reset(length)
	}
}

// stop stops the timer and returns true, unless its limit has passed.
func (l *callLimit) stop() bool {
	if l == nil {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.expireAt != base.Never && base.Now() < l.expireAt {
		l.expireAt = base.Never
		l.timer.Stop()
	}
	return l.expireAt == base.Never
}

// explain replaces what a stream has returned if its wait limit has passed.
func (l *callLimit) explain(err error) error {
	if !l.stop() && l.isWait {
		return ErrStreamTimeout
	}
	return err
}

func (l *callLimit) expire() {
	l.mu.Lock()
	hasPassed := base.Now() >= l.expireAt
	if hasPassed && !outcome.IsCancelled(l.ctx) {
		l.count(&l.ticket, l.timedOut())
	}
	if l.mu.Unlock(); hasPassed && l.isWait {
		l.abort(ErrStreamTimeout)
	}
}

func (l *callLimit) timedOut() outcome.Outcome {
	if l.isWait {
		return l.circuit.classifier.TimedOut("no item within", l.wait)
	}
	return l.circuit.classifier.TimedOut("no result within", l.whole)
}

// count needs the lock.
func (l *callLimit) count(t *admission.Ticket, o outcome.Outcome) {
	if !l.isCounted {
		l.isCounted, l.counted = true, l.circuit.gate.End(t, o)
	}
}

// end returns as what the call has counted.
func (l *callLimit) end(t *admission.Ticket, o outcome.Outcome) outcome.Kind {
	if !l.hasBody {
		defer l.release()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if base.Now() >= l.expireAt && !outcome.IsCancelled(l.ctx) {
		o = l.timedOut()
	}
	l.count(t, o)
	return l.counted
}

// release ends the timer and the contexts.
func (l *callLimit) release() {
	if l.stop(); l != nil && l.cancel != nil {
		l.cancel()
	}
	if l != nil && l.abort != nil {
		l.abort(nil)
	}
}

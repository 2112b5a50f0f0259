package brama

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

const (
	earlyBurst = 8
	earlyGap   = 15 * time.Millisecond
	// The cluster forgets a session after ten minutes. Then a repeated batch could count twice.
	retryLimit = 8 * time.Minute
	// These leave room in a request for all items of one more circuit.
	batchItems = 1000 - maxItems - maxOldItems - 1
	batchBytes = 128 << 10
	// Items that would end beyond this size lose their facts, because groups make those large.
	batchBytesWithFacts = 512 << 10
)

// The reporter sends outcomes exactly once: "Report" in docs/internals/protocol.md.
type reporter struct {
	runtime *clientRuntime
	wake    signal
	// A flush ends the pause between two rounds of attempts.
	retry   signal
	dropped atomic.Uint64

	mu  sync.Mutex
	due map[*gate]urgency
	// The times of the reports that the rates of this process cause.
	planned   map[*gate]instant
	isUrgent  bool
	regularAt instant
	earlyAt   instant
	// Reports that can wait do so until this time.
	delayedUntil instant
	// The numbers of the last flush that was asked for, and of the last one that is done.
	flushes, flushed uint64
	progress         broadcast
	session          sessionStamp
	previousSession  string
}

// A batch has the items of some circuits, in the order of gates.
type batch struct {
	gates   []*gate
	items   [][]takenItem
	request syncRequest
}

func newReporter(rt *clientRuntime) *reporter {
	return &reporter{
		runtime: rt, wake: newSignal(), retry: newSignal(), due: map[*gate]urgency{}, planned: map[*gate]instant{},
		session: sessionStamp{ID: randomID(), Sequence: 1}, regularAt: clock().add(jitter(rt.settings.ReportInterval, 0, 1)),
	}
}

func (r *reporter) Hurry(g *gate, why urgency) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if before := r.due[g]; before&why == 0 {
		r.due[g], r.isUrgent = before|why, r.isUrgent || why == urgent
		r.wake.send()
	}
}

// ReportRateAt sends a regular report of g at that time.
func (r *reporter) ReportRateAt(g *gate, at instant) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, isPlanned := r.planned[g]; !isPlanned {
		r.planned[g] = at
		r.wake.send()
	}
}

// ReportWithin moves the next regular report into this time.
func (r *reporter) ReportWithin(limit time.Duration, now instant) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.add(limit) < r.regularAt {
		r.regularAt = now.add(jitter(limit, 0, 1))
		r.wake.send()
	}
}

func (r *reporter) delayUntil(until instant) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.delayedUntil = until
}

func (r *reporter) IsOwn(session string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return session == r.session.ID || session == r.previousSession
}

func (r *reporter) flush(ctx context.Context) error {
	dropped := r.dropped.Load()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.flushes++
	r.wake.send()
	r.retry.send()
	for wanted := r.flushes; r.flushed < wanted; {
		if ctx.Err() != nil {
			return fmt.Errorf("brama: the cluster has not acknowledged all outcomes: %w", context.Cause(ctx))
		}
		progress := r.progress.channel()
		r.mu.Unlock()
		sleep(ctx, forever, progress)
		r.mu.Lock()
	}
	if r.dropped.Load() != dropped {
		return errDropped
	}
	return nil
}

func (r *reporter) run(ctx context.Context) {
	for ctx.Err() == nil {
		if wait := r.step(ctx); wait > 0 {
			sleep(ctx, wait, r.wake)
		}
	}
	r.dropWaiting(r.runtime.allGates()...)
}

// dropped is the number of outcomes that the client has given up.
func (rt *clientRuntime) dropped() uint64 { return rt.reporter.dropped.Load() }

// dropAfterClose gives up the outcomes of calls that have ended after ShutDown.
func (rt *clientRuntime) dropAfterClose(g *gate) {
	if rt.reporter.dropWaiting(g) > 0 {
		rt.log.warn("outcomes are dropped, since their calls end after Close", "circuit", g.Name().String())
	}
}

// dropWaiting gives up the outcomes that a closed client has of these gates.
func (r *reporter) dropWaiting(gates ...*gate) (count uint64) {
	for _, g := range gates {
		count += g.discard()
	}
	r.dropped.Add(count)
	return count
}

// step sends what is due, or returns the time until something is.
func (r *reporter) step(ctx context.Context) time.Duration {
	r.mu.Lock()
	now, flushes := clock(), r.flushes
	isFlush, plannedAt := flushes > r.flushed, never
	for g, at := range r.planned {
		if at <= now {
			r.due[g], r.isUrgent = r.due[g]|urgent|regular, true
			delete(r.planned, g)
		} else {
			plannedAt = min(plannedAt, at)
		}
	}
	canWait, next := !isFlush && !r.isUrgent, r.regularAt
	if len(r.due) > 0 {
		next = min(next, r.earlyAt)
	}
	if canWait {
		next = max(next, r.delayedUntil)
	}
	if now < next && !isFlush {
		r.mu.Unlock()
		return min(next, plannedAt).since(now)
	}
	isRegular, due := isFlush || now >= r.regularAt, r.due
	r.due, r.isUrgent = map[*gate]urgency{}, false
	if isRegular {
		r.regularAt = now.add(jitter(r.runtime.ReportInterval(), 0.75, 1))
	} else {
		r.earlyAt = max(r.earlyAt, now.add(-(earlyBurst-1)*earlyGap)).add(earlyGap)
	}
	r.mu.Unlock()

	// The gates that were due go first, since calls can be waiting for them.
	gates := make([]*gate, 0, len(due))
	for g := range due {
		gates = append(gates, g)
	}
	if isRegular {
		for _, g := range r.runtime.allGates() {
			if due[g] == 0 {
				gates = append(gates, g)
			}
			due[g] |= regular
		}
	}
	every := forever
	for len(gates) > 0 {
		b, limit := r.take(gates, due)
		gates, every = gates[len(b.gates):], min(every, limit)
		if b.request.CanWait = canWait; len(b.request.Items) > 0 {
			r.deliver(ctx, &b)
		}
		for _, g := range b.gates {
			g.onReported()
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if isRegular && every != forever {
		r.regularAt = min(r.regularAt, now.add(jitter(every, 0.75, 1)))
	}
	if ctx.Err() == nil {
		r.flushed = flushes
		r.progress.send()
	}
	return 0
}

// take makes a batch of the first gates. It also returns the longest interval that they allow.
func (r *reporter) take(gates []*gate, due map[*gate]urgency) (b batch, every time.Duration) {
	b.request.ClusterID, every = r.runtime.ClusterID(), forever
	for size := 0; len(b.gates) < len(gates) && len(b.request.Items) < batchItems && size < batchBytes; {
		g := gates[len(b.gates)]
		items, limit := g.take(due[g]&regular != 0)
		b.gates, b.items, every = append(b.gates, g), append(b.items, items), min(every, limit)
		for _, taken := range items {
			taken.Reason = publicReason(taken.Reason)
			b.request.Items = append(b.request.Items, taken.reportItem)
			length := len(encode(taken.reportItem))
			if size+length > batchBytesWithFacts {
				taken.Facts = nil
				length = len(encode(taken.reportItem))
			}
			size += length
		}
		if len(items) > 0 {
			size += len(encode(g.wanted()))
		}
	}
	return b, every
}

// deliver repeats the batch until it is answered or given up: "Sessions" in
// docs/internals/protocol.md.
func (r *reporter) deliver(ctx context.Context, b *batch) {
	rt, giveUpAt, stamp := r.runtime, never, r.session
	b.request.Session = &stamp
	var cause error = errClosed
	route := rt.router.forRequest()
	for route.wake = r.retry; ctx.Err() == nil && clock() < giveUpAt; {
		b.request.Circuits = b.request.Circuits[:0]
		for index, g := range b.gates {
			if items := b.items[index]; len(items) > 0 {
				g.age(items)
				b.request.Circuits = append(b.request.Circuits, g.wanted())
			}
		}
		sentAt := clock()
		response, err := rt.sync(ctx, route.node(ctx), b.request)
		if err == nil {
			r.setSession(sessionStamp{ID: stamp.ID, Sequence: stamp.Sequence + 1})
			for index, result := range response.Results {
				if result.Error != nil {
					r.drop(b.request.Items[index:index+1], entryRefusal(route.current, result.Error))
				}
			}
			return
		}
		if cause = err; err.MaybeApplied() {
			giveUpAt = min(giveUpAt, sentAt.add(retryLimit))
		}
		if err.Reason == "SESSION_EXPIRED" && giveUpAt == never {
			stamp = sessionStamp{ID: randomID(), Sequence: 1}
			r.setSession(stamp)
		} else if !err.temporary() {
			break
		}
		route.next(ctx, err)
	}
	r.drop(b.request.Items, cause)
	r.setSession(sessionStamp{ID: randomID(), Sequence: 1})
}

// setSession is for the reporter's own goroutine, which therefore reads the session without a lock.
func (r *reporter) setSession(next sessionStamp) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if next.ID != r.session.ID {
		r.previousSession = r.session.ID
	}
	r.session = next
}

func (r *reporter) drop(items []*reportItem, cause error) {
	var count uint64
	for _, i := range items {
		count += i.Summary.total()
	}
	r.dropped.Add(count)
	// Close logs its sum.
	if r.runtime.ctx.Err() == nil {
		r.runtime.log.warn("outcomes are dropped", "count", count, "error", cause)
	}
}

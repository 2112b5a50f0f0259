package session

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
	"brama.example/brama.git/clients/go/internal/transport"
)

const (
	earlyBurst = 8
	earlyGap   = 15 * time.Millisecond
	// The cluster forgets a session after ten minutes. Then a repeated batch could count twice.
	retryLimit = 8 * time.Minute
	// These leave room in a request for all items of one more circuit.
	batchItems = 1000 - admission.MaxItems - admission.MaxOldItems - 1
	batchBytes = 128 << 10
	// Items that would end beyond this size lose their facts, because groups make those large.
	batchBytesWithFacts = 512 << 10
)

// The reporter sends outcomes exactly once: "Report" in docs/internals/protocol.md.
type reporter struct {
	runtime *Runtime
	wake    base.Signal
	// A flush ends the pause between two rounds of attempts.
	retry   base.Signal
	dropped atomic.Uint64

	mu  sync.Mutex
	due map[*admission.Gate]admission.Urgency
	// The gates that a regular report visits. They include forgotten ones that still have outcomes.
	active    map[*admission.Gate]struct{}
	isUrgent  bool
	regularAt base.Instant
	earlyAt   base.Instant
	// Reports that can wait do so until this time.
	delayedUntil base.Instant
	// The numbers of the last flush that was asked for, and of the last one that is done.
	flushes, flushed uint64
	progress         base.Broadcast
	session          base.SessionStamp
	previousSession  string
}

// A batch has the items of some circuits, in the order of gates.
type batch struct {
	gates   []*admission.Gate
	items   [][]admission.TakenItem
	request base.SyncRequest
}

func newReporter(rt *Runtime) *reporter {
	return &reporter{
		runtime: rt, wake: base.NewSignal(), retry: base.NewSignal(), due: map[*admission.Gate]admission.Urgency{}, active: map[*admission.Gate]struct{}{},
		session: base.SessionStamp{ID: base.RandomID(), Sequence: 1}, regularAt: base.Now().Add(base.Jitter(rt.settings.ReportInterval, 0, 1)),
	}
}

// FlushEarly asks for a report of g before its time.
func (r *reporter) FlushEarly(g *admission.Gate, why admission.Urgency) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if before := r.due[g]; before&why != why {
		r.due[g], r.isUrgent = before|why, r.isUrgent || why&admission.Urgent != 0
		r.wake.Send()
	}
}

// SetActive says whether regular reports include g.
func (r *reporter) SetActive(g *admission.Gate, isActive bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if isActive {
		r.active[g] = struct{}{}
	} else {
		delete(r.active, g)
	}
}

// ReportWithin moves the next regular report into this time.
func (r *reporter) ReportWithin(limit time.Duration, now base.Instant) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Add(limit) < r.regularAt {
		r.regularAt = now.Add(base.Jitter(limit, 0, 1))
		r.wake.Send()
	}
}

// delayUntil holds back the reports that can wait.
func (r *reporter) delayUntil(until base.Instant) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.delayedUntil = until
}

// IsOwn reports whether this is the current or the previous session of the client.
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
	r.wake.Send()
	r.retry.Send()
	for wanted := r.flushes; r.flushed < wanted; {
		if ctx.Err() != nil {
			return fmt.Errorf("brama: the cluster has not acknowledged all outcomes: %w", context.Cause(ctx))
		}
		r.progress.Wait(ctx, base.Forever, &r.mu)
	}
	if r.dropped.Load() != dropped {
		return base.ErrDropped
	}
	return nil
}

func (r *reporter) run(ctx context.Context) {
	for ctx.Err() == nil {
		if wait := r.step(ctx); wait > 0 {
			base.Sleep(ctx, wait, r.wake)
		}
	}
	r.mu.Lock()
	gates := slices.Collect(maps.Keys(r.active))
	r.mu.Unlock()
	r.dropWaiting(gates...)
}

// Dropped is the number of outcomes that the client has given up.
func (rt *Runtime) Dropped() uint64 { return rt.reporter.dropped.Load() }

// DropAfterClose gives up the outcomes of calls that have ended after ShutDown.
func (rt *Runtime) DropAfterClose(g *admission.Gate) {
	if rt.reporter.dropWaiting(g) > 0 {
		rt.log.Warn("outcomes are dropped, since their calls end after Close", "circuit", g.Name().String())
	}
}

// dropWaiting gives up the outcomes that a closed client has of these gates.
func (r *reporter) dropWaiting(gates ...*admission.Gate) (count uint64) {
	for _, g := range gates {
		count += g.Discard()
	}
	r.dropped.Add(count)
	return count
}

// step sends what is due, or returns the time until something is.
func (r *reporter) step(ctx context.Context) time.Duration {
	r.mu.Lock()
	now, flushes := base.Now(), r.flushes
	isFlush := flushes > r.flushed
	canWait, next := !isFlush && !r.isUrgent, r.regularAt
	if len(r.due) > 0 {
		next = min(next, r.earlyAt)
	}
	if canWait {
		next = max(next, r.delayedUntil)
	}
	if now < next && !isFlush {
		r.mu.Unlock()
		return next.Since(now)
	}
	isRegular, due := isFlush || now >= r.regularAt, r.due
	r.due, r.isUrgent = map[*admission.Gate]admission.Urgency{}, false
	// The gates that were due go first, since calls can be waiting for them.
	gates := slices.Collect(maps.Keys(due))
	if isRegular {
		r.regularAt = now.Add(base.Jitter(r.runtime.ReportInterval(), 0.75, 1))
		for g := range r.active {
			if due[g] == 0 {
				gates = append(gates, g)
			}
			due[g] |= admission.Regular
		}
	} else {
		r.earlyAt = max(r.earlyAt, now.Add(-(earlyBurst-1)*earlyGap)).Add(earlyGap)
	}
	r.mu.Unlock()

	every := base.Forever
	for len(gates) > 0 {
		b, limit := r.take(gates, due)
		gates, every = gates[len(b.gates):], min(every, limit)
		if b.request.CanWait = canWait; len(b.request.Items) > 0 {
			r.deliver(ctx, &b)
		}
		for _, g := range b.gates {
			g.OnReported()
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if isRegular && every != base.Forever {
		r.regularAt = min(r.regularAt, now.Add(base.Jitter(every, 0.75, 1)))
	}
	if ctx.Err() == nil {
		r.flushed = flushes
		r.progress.Send()
	}
	return 0
}

// take makes a batch of the first gates. It also returns the longest interval that they allow.
func (r *reporter) take(gates []*admission.Gate, due map[*admission.Gate]admission.Urgency) (b batch, every time.Duration) {
	b.request.ClusterID, every = r.runtime.ClusterID(), base.Forever
	for size := 0; len(b.gates) < len(gates) && len(b.request.Items) < batchItems && size < batchBytes; {
		g := gates[len(b.gates)]
		items, limit := g.Take(due[g]&admission.Regular != 0)
		b.gates, b.items, every = append(b.gates, g), append(b.items, items), min(every, limit)
		for _, taken := range items {
			taken.Reason = outcome.PublicReason(taken.Reason)
			b.request.Items = append(b.request.Items, taken.ReportItem)
			length := len(base.Encode(taken.ReportItem))
			if size+length > batchBytesWithFacts {
				taken.Facts = nil
				length = len(base.Encode(taken.ReportItem))
			}
			size += length
		}
		if len(items) > 0 {
			size += len(base.Encode(g.Wanted()))
		}
	}
	return b, every
}

// deliver repeats the batch until it is answered or given up: "Sessions" in
// docs/internals/protocol.md.
func (r *reporter) deliver(ctx context.Context, b *batch) {
	rt, giveUpAt, stamp := r.runtime, base.Never, r.session
	b.request.Session = &stamp
	var cause error = base.ErrClosed
	route := rt.router.ForRequest()
	for route.Wake = r.retry; ctx.Err() == nil && base.Now() < giveUpAt; {
		b.request.Circuits = b.request.Circuits[:0]
		for index, g := range b.gates {
			if items := b.items[index]; len(items) > 0 {
				g.Age(items)
				b.request.Circuits = append(b.request.Circuits, g.Wanted())
			}
		}
		sentAt := base.Now()
		response, err := rt.sync(ctx, route.Node(ctx), b.request)
		if err == nil {
			r.setSession(base.SessionStamp{ID: stamp.ID, Sequence: stamp.Sequence + 1})
			for index, result := range response.Results {
				if result.Error != nil {
					r.drop(b.request.Items[index:index+1], transport.EntryRefusal(route.Current, result.Error))
				}
			}
			return
		}
		if cause = err; err.MaybeApplied() {
			giveUpAt = min(giveUpAt, sentAt.Add(retryLimit))
		}
		if err.Reason == "SESSION_EXPIRED" && giveUpAt == base.Never {
			stamp = base.SessionStamp{ID: base.RandomID(), Sequence: 1}
			r.setSession(stamp)
		} else if !err.Temporary() {
			break
		}
		route.Next(ctx, err)
	}
	r.drop(b.request.Items, cause)
	r.setSession(base.SessionStamp{ID: base.RandomID(), Sequence: 1})
}

// setSession is for the reporter's own goroutine, which therefore reads the session without a lock.
func (r *reporter) setSession(next base.SessionStamp) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if next.ID != r.session.ID {
		r.previousSession = r.session.ID
	}
	r.session = next
}

func (r *reporter) drop(items []*base.ReportItem, cause error) {
	var count uint64
	for _, i := range items {
		count += i.Streams.Totals(i.Summary).Total()
	}
	r.dropped.Add(count)
	// Close logs its sum.
	if r.runtime.ctx.Err() == nil {
		r.runtime.log.Warn("outcomes are dropped", "count", count, "error", cause)
	}
}

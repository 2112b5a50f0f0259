package admission

import (
	"math/rand/v2"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file counts streams. While they work, they are judged by their first item, so that old
// streams cannot hide an outage. While they break, they are judged by their end, so that first
// items cannot hide that. See docs/guide/streams.md.

// A probe succeeds once it has flowed for twice the longest break, within these bounds.
const shortestFlow, longestFlow = 3 * time.Second, 30 * time.Second

// A stream is the part of a Ticket for a call with items or a body.
type stream struct {
	firstItemAt base.Instant
	// isCounted says that the stream has counted as a success before its end.
	isCounted, awaitsFlow, wasSlow bool
	// The start and the length of the time between a response's headers and its first read, and
	// the slow-call timer that stands still meanwhile.
	pausedAt, slowAt base.Instant
	paused           time.Duration
	// The start of the latest wait after the first item, and the sum of the stalls at that time.
	waitingSince base.Instant
	stalled      time.Duration
}

// HasItem reports whether the call is a stream that has had its first item.
func (t *Ticket) HasItem() bool { return t.stream != nil && t.stream.firstItemAt != 0 }

// AwaitsFlow reports whether the call has an item, and has yet to show that the dependency is back.
func (t *Ticket) AwaitsFlow() bool { return t.stream != nil && t.stream.awaitsFlow }

// latency is how long the call has waited for the dependency.
func (t *Ticket) latency() time.Duration {
	if t.stream != nil {
		return base.Now().Since(t.AdmittedAt) - t.stream.paused
	}
	return base.Now().Since(t.AdmittedAt)
}

// Pause says that the caller has the headers of a response, and may never read its body. Until
// Await, which must precede End, the call has no slot and its time does not count.
func (g *Gate) Pause(t *Ticket) {
	if t.stream != nil {
		return
	}
	now := base.Now()
	if t.stream = (&stream{pausedAt: now}); t.cohort != nil {
		t.cohort.began.Add(-1)
	}
	if t.timer.serial != 0 {
		g.mu.Lock()
		defer g.mu.Unlock()
		if call := &g.timed.entries[t.timer.index]; call.serial == t.timer.serial {
			t.stream.slowAt, call.slowAt = call.slowAt, base.Never
		}
	}
}

// Await says that the reader begins to wait for an item. It follows Pause or Item.
func (g *Gate) Await(t *Ticket, now base.Instant) {
	if s := t.stream; t.HasItem() {
		s.waitingSince, s.stalled = now, g.env.Stalls.Before(now)
	} else if s.pausedAt != 0 {
		if s.paused, s.pausedAt = now.Since(s.pausedAt), 0; t.cohort != nil {
			t.cohort.began.Add(1)
		}
		if s.slowAt != 0 {
			g.mu.Lock()
			defer g.mu.Unlock()
			g.timed.entries[t.timer.index].slowAt = s.slowAt.Add(s.paused)
			g.timed.alarm.RingBy(s.slowAt.Add(s.paused + g.env.Stalls.Before(now)))
		}
	}
}

// Item counts an item of a running call. Most items after the first need no lock.
func (g *Gate) Item(t *Ticket) {
	if t.stream == nil {
		t.stream = &stream{}
	} else if t.HasItem() && !t.stream.awaitsFlow {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	s, now, o := t.stream, base.Now(), outcome.Outcome{Kind: outcome.Succeeded, IsFirstItem: true}
	g.settle(now)
	g.refreshBreaker(now)
	if !t.HasItem() {
		g.answer(t, &o, now)
		canCount := !s.wasSlow && t.ClientError == 0
		s.isCounted = canCount && !t.IsProbe() && g.judgesByFirstItem()
		s.awaitsFlow = canCount && !s.isCounted && (t.IsProbe() || t.isInOutage)
	} else if now.Since(s.firstItemAt) >= min(max(shortestFlow, 2*g.longestBreak), longestFlow) && !g.isOldProbe(t.grant) {
		s.isCounted, s.awaitsFlow, g.longestBreak = true, false, 0
	}
	if s.isCounted {
		if t.period != nil {
			g.endProbe(t.grant, &o)
		}
		if g.countResult(t, &o, rand.Float64(), now); t.probing.Swap(false) {
			t.grant = &grant{generation: t.generation, epoch: t.epoch}
		}
	}
	// Inner calls have no slot to share any more, and pass only while this call tests a recovery.
	if t.outer != nil && !s.awaitsFlow && !t.IsProbe() {
		t.outer.end()
	}
	g.refresh(now)
}

// answer handles the first item: the call is no longer waiting, so it has no slot and no timer.
func (g *Gate) answer(t *Ticket, o *outcome.Outcome, now base.Instant) {
	t.stream.firstItemAt = now
	g.allSuccesses.Add(1)
	if g.unanswered.OnEnd(o, t.AdmittedAt); t.cohort != nil {
		g.load.end(t, o)
	}
	if t.timer.serial != 0 {
		var becomesSlow bool
		if t.stream.wasSlow, becomesSlow = g.stopTimer(t, g.env.Stalls.RunningTime()); becomesSlow {
			g.countSlow(t.grant, now)
		}
	}
	t.cohort, t.timer = nil, timerID{}
}

// endStream handles the end of a call with items, and reports whether nothing is left to count.
func (g *Gate) endStream(t *Ticket, o *outcome.Outcome) (isCompleted bool) {
	if o.Kind == outcome.Succeeded && t.stream.isCounted && g.judgesByFirstItem() {
		g.buffer.old.streams.Completed++
		return true
	}
	if o.DurationMs = 0; o.Kind != outcome.Ignored {
		g.unanswered.OnAnswer()
	}
	if o.Kind == outcome.Failed && !g.view.ignores(o.Class) && !o.IsClientError(g.MayBeAdaptive()) {
		o.IsBroken, g.longestBreak = true, max(g.longestBreak, base.Now().Since(t.AdmittedAt), 1)
	}
	return false
}

func (g *Gate) judgesByFirstItem() bool {
	if g.env.Settings.Standalone {
		return g.longestBreak == 0 && g.view.offline.Rate == 0
	}
	return g.longestBreak == 0 && g.report.FirstItems && !g.view.missing()
}

// isLate reports whether the circuit has changed since the admission of the call.
func (g *Gate) isLate(granted *grant) bool {
	return granted.epoch != g.current.epoch || (granted.generation > 0 && granted.generation != g.current.generation)
}

package admission

import (
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// timedCalls are the running calls that can still become slow. Their entries are used again, so a
// call allocates nothing. A call that never ends leaves its entry when it becomes slow.
type timedCalls struct {
	entries []timedCall
	free    []int
	serial  uint64
	// When the timekeeper looks at them next, or 0.
	checkAt base.Instant
}

type timedCall struct {
	serial uint64 // 0 in a free entry.
	// The sum of the stalls is left out of this time, so that no call is slow by one.
	slowAt base.Instant
	grant  *grant
}

// A timerID has the serial 0 if the call is not timed.
type timerID struct {
	index  int
	serial uint64
}

func (t *timedCalls) start(granted *grant, slowAt base.Instant) timerID {
	t.serial++
	id := timerID{len(t.entries), t.serial}
	if last := len(t.free) - 1; last >= 0 {
		id.index, t.free = t.free[last], t.free[:last]
	} else {
		t.entries = append(t.entries, timedCall{})
	}
	t.entries[id.index] = timedCall{id.serial, slowAt, granted}
	return id
}

// stop returns the limit of the call, or false if it was already counted as slow.
func (t *timedCalls) stop(id timerID) (slowAt base.Instant, running bool) {
	call := &t.entries[id.index]
	if call.serial != id.serial {
		return 0, false
	}
	call.serial = 0
	t.free = append(t.free, id.index)
	return call.slowAt, true
}

// StopTiming makes sure that a call which is not slow yet does not become so.
func (g *Gate) StopTiming(t *Ticket) {
	if t.timer.serial == 0 {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	now := base.Now()
	if call := &g.timed.entries[t.timer.index]; call.serial == t.timer.serial && now.Add(-g.env.Stalls.Before(now)) < call.slowAt {
		call.slowAt = base.Never
	}
}

// CountSlowCalls counts the running calls that have passed their limit.
func (g *Gate) CountSlowCalls() {
	g.mu.Lock()
	defer g.mu.Unlock()
	now, next := base.Now(), base.Never
	g.settle(now)
	stalled := g.env.Stalls.Before(now)
	for index, call := range g.timed.entries {
		if slowAt := call.slowAt.Add(stalled); call.serial != 0 && slowAt <= now {
			g.timed.stop(timerID{index, call.serial})
			g.countSlow(call.grant, now)
		} else if call.serial != 0 {
			next = min(next, slowAt)
		}
	}
	if g.timed.checkAt = 0; next != base.Never {
		// Thousands of calls that hang must not cause a pass each.
		g.checkSlowCallsAt(max(next, now.Add(time.Millisecond)))
	}
	g.refresh(now)
}

func (g *Gate) checkSlowCallsAt(at base.Instant) {
	if g.timed.checkAt == 0 || at < g.timed.checkAt {
		g.timed.checkAt = at
		g.env.Timekeeper.CheckAt(g, at)
	}
}

func (g *Gate) countSlow(granted *grant, now base.Instant) {
	g.record(granted, &outcome.Outcome{Kind: outcome.Slow}, 1, now)
	if g.report.SlowCalls {
		g.hurry(Urgent)
	}
}

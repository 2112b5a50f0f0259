package admission

import (
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file counts a call at the moment when it becomes slow, because a call that hangs never ends.
// Stalls delay that moment. See "Items" and "Stalls" in docs/internals/protocol.md.

// timedCalls are the running calls that can still become slow. Their entries are used again, so a
// call allocates nothing. A call that never ends gives up its entry when it becomes slow.
type timedCalls struct {
	entries []timedCall
	free    []int
	serial  uint64
	alarm   base.Alarm
}

type timedCall struct {
	serial uint64 // 0 in a free entry.
	// Without the stalls before its admission. Adding the current sum gives the real time.
	slowAt base.Instant
	grant  *grant
}

// A timerID names the entry of a call. Its serial tells the call from later users of that entry,
// and is 0 if the call is not timed.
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

// stop frees the entry. running is false if the call was already counted as slow.
func (t *timedCalls) stop(id timerID) (slowAt base.Instant, running bool) {
	call := &t.entries[id.index]
	if call.serial != id.serial {
		return 0, false
	}
	call.serial = 0
	t.free = append(t.free, id.index)
	return call.slowAt, true
}

// stopTimer reports whether a timed call is slow, and whether that is not counted yet, because a
// call can end before its timer fires. ranUntil is the time without all stalls.
func (g *Gate) stopTimer(t *Ticket, ranUntil base.Instant) (isSlow, isUncounted bool) {
	slowAt, running := g.timed.stop(t.timer)
	return !running || ranUntil >= slowAt, running && ranUntil >= slowAt
}

// countSlowCalls counts the running calls that have become slow, and returns when the next one
// will. It takes the lock.
func (g *Gate) countSlowCalls(now base.Instant) base.Instant {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.settle(now)
	next, stalled := base.Never, g.env.Stalls.Before(now)
	for index, call := range g.timed.entries {
		if slowAt := call.slowAt.Add(stalled); call.serial != 0 && slowAt <= now {
			g.timed.stop(timerID{index, call.serial})
			g.countSlow(call.grant, now)
		} else if call.serial != 0 {
			next = min(next, slowAt)
		}
	}
	g.refresh(now)
	return next
}

// countSlow adds one slow call to the next report, and sends that at once if the node asks for it.
func (g *Gate) countSlow(granted *grant, now base.Instant) {
	g.record(granted, &outcome.Outcome{Kind: outcome.Slow}, 1, now)
	if g.report.SlowCalls {
		g.flushEarly(Urgent)
	}
}

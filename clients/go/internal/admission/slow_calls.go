package admission

import (
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file notices calls that become slow while they still run.
//
// A policy can count a call as *slow* if it runs for longer than a given time. A dependency that
// hangs ends no call, so the client cannot wait for the end. For example, with a time of 2 s, a
// call that hangs for a minute is counted as slow after 2 s. One timer for each circuit, the
// *timekeeper*, wakes the Gate when its next call can become slow.
//
// A *stall* is a time in which the process did not run, as in a long garbage collection. It is not
// the dependency's fault, so it does not count: after a stall of 1 s, the call above becomes slow
// 2 + 1 = 3 s after its start.
//
// Terms:
//   - gate: the object that has all that this process knows about one circuit. It admits or rejects
//     the calls of that circuit.
//   - grant: the record of an admission. It says in which state of the circuit a call was admitted,
//     and whether the call is a probe.
//   - ticket: what the client remembers about one call, from its admission to its end.

// timedCalls are the running calls that can still become slow. Their entries are used again, so a
// call allocates nothing. A call that never ends gives up its entry when it becomes slow.
type timedCalls struct {
	entries []timedCall
	// The indexes of the unused entries.
	free []int
	// The serial number of the newest call. Each call gets the next one.
	serial uint64
	// When the timekeeper looks at them next, or 0.
	checkAt base.Instant
}

type timedCall struct {
	serial uint64 // 0 in a free entry.
	// When the call becomes slow, minus the sum of all stalls before its admission. Adding the
	// current sum gives the real time, so each later stall delays it.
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

// stop frees the entry, and returns its slowAt. running is false if the call was already counted as
// slow.
func (t *timedCalls) stop(id timerID) (slowAt base.Instant, running bool) {
	call := &t.entries[id.index]
	if call.serial != id.serial {
		return 0, false
	}
	call.serial = 0
	t.free = append(t.free, id.index)
	return call.slowAt, true
}

// StopTiming makes sure that a call which is not slow yet does not become so. An HTTP call uses it
// when its headers arrive, because a long download of the body is no slow call.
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

// CountSlowCalls counts the running calls that have become slow, and sets the timer for the next
// one.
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
		// Wait for at least 1 ms, or each of thousands of hanging calls would cause its own pass
		// over all entries.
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

// countSlow adds one slow call to the next report, and sends that at once if the node asks for it.
func (g *Gate) countSlow(granted *grant, now base.Instant) {
	g.record(granted, &outcome.Outcome{Kind: outcome.Slow}, 1, now)
	if g.report.SlowCalls {
		g.hurry(Urgent)
	}
}

package brama

// timedCalls are the running calls that can still become slow. Their slots are used again, so a
// call allocates nothing. A call that never ends leaves its slot when it becomes slow.
type timedCalls struct {
	entries []timedCall
	free    []int
	serial  uint64
	// When the timekeeper looks at them next, or 0.
	checkAt instant
}

type timedCall struct {
	serial uint64 // 0 in a free slot.
	// The sum of the stalls is left out of this time, so that no call is slow by one.
	slowAt instant
	grant  *grant
}

// A timerID has the serial 0 if the call is not timed.
type timerID struct {
	index  int
	serial uint64
}

func (t *timedCalls) start(granted *grant, slowAt instant) timerID {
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
func (t *timedCalls) stop(id timerID) (slowAt instant, running bool) {
	call := &t.entries[id.index]
	if call.serial != id.serial {
		return 0, false
	}
	call.serial = 0
	t.free = append(t.free, id.index)
	return call.slowAt, true
}

package base

import (
	"sync"
	"sync/atomic"
	"time"
)

// An Alarm is one timer for many deadlines. It is never stopped, and only ever moved to an earlier
// time. So a call that ends before its deadline, as most do, costs no operation on a timer.
type Alarm struct {
	// Ring handles the deadlines that have passed, and returns the next one, or Never.
	Ring func(now Instant) (next Instant)

	at    atomic.Int64 // When the timer fires, or 0 without a timer.
	mu    sync.Mutex
	timer *time.Timer
}

// RingBy makes sure that Ring runs at that time or earlier.
func (a *Alarm) RingBy(at Instant) {
	if at == Never || a.ringsBy(at) {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.ringsBy(at) {
		return
	}
	if a.at.Store(int64(at)); a.timer == nil {
		a.timer = time.AfterFunc(at.Since(Now()), a.fire)
	} else {
		a.timer.Reset(at.Since(Now()))
	}
}

func (a *Alarm) ringsBy(at Instant) bool {
	set := Instant(a.at.Load())
	return set != 0 && set <= at
}

func (a *Alarm) fire() {
	a.mu.Lock()
	a.at.Store(0)
	a.timer = nil
	a.mu.Unlock()
	// Without the pause, each of thousands of hanging calls would cause a pass over all deadlines.
	now := Now()
	a.RingBy(max(a.Ring(now), now.Add(time.Millisecond)))
}

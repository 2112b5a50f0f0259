package base

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	tickInterval = 100 * time.Millisecond
	// A time between two ticks that is at least so long is a stall.
	shortestStall = tickInterval + 250*time.Millisecond
	// A stall of this length is a pause, after which connections can be broken.
	shortestPause = 3 * time.Second
)

// Stalls measures the time in which the process does not run: "Lost time" in
// docs/internals/protocol.md. It has a timer and no goroutine, so a standalone client has none
// either.
type Stalls struct {
	lastTick  atomic.Int64 // The instant of the last tick, or 0 while no timer runs.
	total     atomic.Int64 // The sum of all stalls, in nanoseconds.
	lastPause atomic.Pointer[Pause]

	mu    sync.Mutex
	alarm Alarm
}

// A Pause is a time in which the process did not run. Each has an address of its own.
type Pause struct{ length time.Duration }

// Start begins the measurement. Until then there are no stalls.
func (m *Stalls) Start() {
	// Fake time has no stalls, and ticks would hide a deadlock from testing/synctest.
	if Now() < ClockOrigin {
		return
	}
	m.lastTick.Store(int64(Now()))
	m.alarm.Ring = m.tick
	m.alarm.RingBy(Now().Add(tickInterval))
}

// Stop ends the measurement. The sum so far stays.
func (m *Stalls) Stop() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lastTick.Store(0)
}

// tick returns the time of the next tick.
func (m *Stalls) tick(now Instant) Instant {
	m.mu.Lock()
	defer m.mu.Unlock()
	if last := Instant(m.lastTick.Load()); last == 0 {
		return Never
	} else if now > last {
		gap := now.Since(last)
		if gap >= shortestStall {
			m.total.Add(int64(gap))
		}
		if gap >= shortestPause {
			m.lastPause.Store(&Pause{gap})
		}
		m.lastTick.Store(int64(now))
	}
	return now.Add(tickInterval)
}

// Before is the sum of all stalls so far. After a stall, a call can run before the next tick.
func (m *Stalls) Before(now Instant) time.Duration {
	if last := Instant(m.lastTick.Load()); last != 0 && now.Since(last) >= shortestStall {
		m.tick(now)
	}
	return time.Duration(m.total.Load())
}

// LatestPause is the last pause that a tick or a call of Before has found, or nil.
func (m *Stalls) LatestPause() *Pause { return m.lastPause.Load() }

// PauseBefore is the last pause, or nil.
func (m *Stalls) PauseBefore(now Instant) *Pause {
	m.Before(now)
	return m.lastPause.Load()
}

// RunningTime is a clock that stands still during the stalls of the process.
func (m *Stalls) RunningTime() Instant {
	now := Now()
	return now.Add(-m.Before(now))
}

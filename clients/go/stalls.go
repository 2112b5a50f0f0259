package brama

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

// A stalls measures the time in which the process does not run. It has a timer and no
// goroutine, so a standalone client has none either.
type stalls struct {
	lastTick  atomic.Int64 // An instant, or 0 while the meter does not run.
	total     atomic.Int64 // A duration.
	lastPause atomic.Pointer[pause]

	mu    sync.Mutex
	timer *time.Timer
}

// A pause is a time in which the process did not run. Each has an address of its own.
type pause struct{ length time.Duration }

func (m *stalls) start() {
	// Fake time has no stalls, and ticks would hide a deadlock from testing/synctest.
	if clock() < clockOrigin {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lastTick.Store(int64(clock()))
	m.timer = time.AfterFunc(tickInterval, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.timer != nil {
			m.tick(clock())
			m.timer.Reset(tickInterval)
		}
	})
}

func (m *stalls) stop() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.timer != nil {
		m.timer.Stop()
		m.timer = nil
		m.lastTick.Store(0)
	}
}

// tick needs the lock.
func (m *stalls) tick(now instant) {
	if last := instant(m.lastTick.Load()); last != 0 && now > last {
		gap := now.since(last)
		if gap >= shortestStall {
			m.total.Add(int64(gap))
		}
		if gap >= shortestPause {
			m.lastPause.Store(&pause{gap})
		}
		m.lastTick.Store(int64(now))
	}
}

// before is the sum of all stalls so far. After a stall, a call can run before the next tick.
func (m *stalls) before(now instant) time.Duration {
	if last := instant(m.lastTick.Load()); last != 0 && now.since(last) >= shortestStall {
		m.mu.Lock()
		m.tick(now)
		m.mu.Unlock()
	}
	return time.Duration(m.total.Load())
}

// latestPause is the last pause that a tick or a call of Before has found, or nil.
func (m *stalls) latestPause() *pause { return m.lastPause.Load() }

// pauseBefore is the last pause, or nil.
func (m *stalls) pauseBefore(now instant) *pause {
	m.before(now)
	return m.lastPause.Load()
}

// runningTime is a clock that stands still during the stalls of the process.
func (m *stalls) runningTime() instant {
	now := clock()
	return now.add(-m.before(now))
}

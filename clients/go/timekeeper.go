package brama

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

const (
	tickInterval = 500 * time.Millisecond
	// A longer time without a tick means that the process was suspended.
	shortestPause = 2 * time.Second
)

// The timekeeper counts slow calls at their limit, and notices that the process was suspended.
type timekeeper struct {
	wake      signal
	lastTick  atomic.Int64 // An instant, or 0 while the timekeeper does not run.
	lastPause atomic.Pointer[pause]

	mu     sync.Mutex
	checks map[*gate]instant
}

// A pause is a time in which the process did not run.
type pause struct{ length time.Duration }

func (k *timekeeper) run(ctx context.Context) {
	k.lastTick.Store(int64(clock()))
	defer k.lastTick.Store(0)
	var due []*gate
	for ctx.Err() == nil {
		now := clock()
		k.tick(now)
		next := now.add(tickInterval)
		due = due[:0]
		k.mu.Lock()
		for g, at := range k.checks {
			if at <= now {
				due = append(due, g)
				delete(k.checks, g)
			} else {
				next = min(next, at)
			}
		}
		k.mu.Unlock()
		for _, g := range due {
			g.countSlowCalls()
		}
		sleep(ctx, next.since(clock()), k.wake)
	}
}

// checkAt calls countSlowCalls of g at that time.
func (k *timekeeper) checkAt(g *gate, at instant) {
	k.mu.Lock()
	k.checks[g] = at
	k.mu.Unlock()
	k.wake.send()
}

func (k *timekeeper) tick(now instant) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if last := instant(k.lastTick.Load()); last != 0 && now > last {
		if gap := now.since(last); gap > shortestPause {
			k.lastPause.Store(&pause{gap})
		}
		k.lastTick.Store(int64(now))
	}
}

// pauseBefore is the last pause, or nil. After a pause, a call can end before the next tick.
func (k *timekeeper) pauseBefore(now instant) *pause {
	if last := instant(k.lastTick.Load()); last != 0 && now.since(last) > shortestPause {
		k.tick(now)
	}
	return k.lastPause.Load()
}

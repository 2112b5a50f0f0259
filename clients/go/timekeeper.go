package brama

import (
	"context"
	"sync"
)

// The timekeeper counts slow calls at their limit.
type timekeeper struct {
	wake signal

	mu     sync.Mutex
	checks map[*gate]instant
}

func (k *timekeeper) run(ctx context.Context) {
	var due []*gate
	for ctx.Err() == nil {
		now, next := clock(), never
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

// CheckAt calls countSlowCalls of g at that time.
func (k *timekeeper) CheckAt(g *gate, at instant) {
	k.mu.Lock()
	k.checks[g] = at
	k.mu.Unlock()
	k.wake.send()
}

package session

import (
	"context"
	"sync"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
)

// The timekeeper counts slow calls at their limit.
type timekeeper struct {
	wake base.Signal

	mu     sync.Mutex
	checks map[*admission.Gate]base.Instant
}

func (k *timekeeper) run(ctx context.Context) {
	var due []*admission.Gate
	for ctx.Err() == nil {
		now, next := base.Now(), base.Never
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
			g.CountSlowCalls()
		}
		base.Sleep(ctx, next.Since(base.Now()), k.wake)
	}
}

// CheckAt calls countSlowCalls of g at that time.
func (k *timekeeper) CheckAt(g *admission.Gate, at base.Instant) {
	k.mu.Lock()
	k.checks[g] = at
	k.mu.Unlock()
	k.wake.Send()
}

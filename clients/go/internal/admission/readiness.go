package admission

import (
	"cmp"
	"context"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file tells a consumer of a queue how long to pause before it fetches its next job, so that
// it does not take jobs whose calls would be rejected. See "Readiness" in
// docs/internals/protocol.md.

const (
	// The bounds of a backoff. ReadyIn also returns the first while it awaits the half-open view,
	// and the second if rejections have no known end.
	shortestBackoff, longestBackoff = 500 * time.Millisecond, 5 * time.Second
	// The time to retry for a client that is set to reject all calls while it is offline.
	offlineRetry = time.Second
)

// A backoff is the pause after a rejection. Its zero value has ended.
type backoff struct{ until base.Instant }

// ReadyIn is the time until the process should try its next call, or 0.
func (g *Gate) ReadyIn() time.Duration {
	if g.fast.Load() != nil {
		return 0
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.readyIn(base.Now())
}

// WaitReady waits until ReadyIn is 0. The error is that of ctx, or base.ErrClosed if life ends,
// which is the context of the whole client.
func (g *Gate) WaitReady(ctx, life context.Context) error {
	if err := ctx.Err(); err != nil || g.fast.Load() != nil {
		return err
	}
	g.waiters.Add(1)
	defer g.waiters.Add(-1)
	either, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(life, cancel)()
	g.mu.Lock()
	defer g.mu.Unlock()
	for now := base.Now(); ; now = base.Now() {
		pause := g.readyIn(now)
		if pause == 0 {
			return nil
		}
		// The answer can change at these times without a broadcast.
		for _, at := range [...]base.Instant{g.offlineAt, g.unansweredAt, g.registerAt} {
			if at > now {
				pause = min(pause, at.Since(now))
			}
		}
		if g.changes.Wait(either, pause, &g.mu); either.Err() != nil {
			return cmp.Or(ctx.Err(), base.ErrClosed)
		}
	}
}

// readyIn follows decide, but takes no permit and counts nothing.
func (g *Gate) readyIn(now base.Instant) time.Duration {
	if g.quiet != nil {
		return 0
	}
	g.settle(now)
	if g.refresh(now); g.wouldAwaitView(now) {
		return 0
	} else if b := g.currentBackoff(now); b != nil {
		return restUntil(b.until, now)
	}
	switch v, b := &g.view, g.breaker; {
	case b != nil && g.localChoice() == base.UnreachableReject:
		return offlineRetry
	case b != nil && g.localChoice() == base.UnreachableLocal && b.state == base.StateOpen:
		return restUntil(b.retryAt, now)
	case b != nil || g.holdUntil != base.Never || v.admit != base.AdmitNone:
		return 0
	case now < v.modeUntil:
		return restUntil(v.modeUntil, now)
	case now < v.retryAt && v.modeUntil == 0:
		return restUntil(v.retryAt, now)
	}
	return shortestBackoff // The view rejects until the next one comes.
}

// currentBackoff is that of the view or of the offline breaker, or nil in a state without one.
func (g *Gate) currentBackoff(now base.Instant) *backoff {
	v, b := &g.view, g.breaker
	switch {
	case b == nil && g.holdUntil == base.Never && (v.admit == base.AdmitAsk || v.rejection.Down):
		return &g.backoff
	case b == nil || g.localChoice() == base.UnreachableAllow:
		return nil
	// Only a call repeats an unanswered request for a permit, so the consumer must keep trying.
	case now >= g.unansweredAt && now < g.offlineAt:
		return &b.backoff
	case b.state == base.StateHalfOpen && g.localChoice() == base.UnreachableLocal:
		return &b.backoff
	}
	return nil
}

// backOff begins the backoff for g.rejection, if the state has one.
func (g *Gate) backOff(now base.Instant) {
	if b, retry := g.currentBackoff(now), g.rejection.Retry; b != nil {
		b.until = now.Add(min(max(retry.at.Since(now), retry.pause, shortestBackoff), longestBackoff))
	}
}

func restUntil(end, now base.Instant) time.Duration {
	if end == base.Never {
		return longestBackoff
	}
	return max(0, end.Since(now))
}

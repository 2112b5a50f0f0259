package admission

import (
	"context"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file says when the process should try its next call: "Readiness" in
// docs/internals/protocol.md.
//
// A consumer of a queue pauses while its calls would be rejected. It cannot wait for the circuit to
// close: only a call shows that the dependency is back, and a fleet that waits makes none. So each
// pause ends by the time or by a view. The circuit is then *ready*.
//
// An open circuit rejects all calls, so its pause is the rest of the open period. A half-open
// circuit and a stop admit some calls, and the process cannot know which. They are ready until they
// reject a call. That rejection begins a short pause, the *backoff*.

const (
	// shortestBackoff is also the pause of an open view whose time has passed. longestBackoff is
	// also the stated pause if the real one has no end.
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

// WaitReady waits until ReadyIn is 0. The error is that of ctx, or base.ErrClosed if life ends.
func (g *Gate) WaitReady(ctx, life context.Context) error {
	if err := ctx.Err(); err != nil || g.fast.Load() != nil {
		return err
	}
	for {
		pause, changed := g.nextLook()
		if pause == 0 {
			return nil
		}
		timer := time.NewTimer(pause)
		select {
		case <-timer.C:
		case <-changed:
		case <-ctx.Done():
		case <-life.Done():
		}
		if timer.Stop(); ctx.Err() != nil {
			return ctx.Err()
		} else if life.Err() != nil {
			return base.ErrClosed
		}
	}
}

// nextLook returns the time after which a wait asks again, or 0 if the circuit is ready. The wait
// also asks when changed is closed. nextLook takes the lock.
func (g *Gate) nextLook() (pause time.Duration, changed <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := base.Now()
	if pause = g.readyIn(now); pause == 0 {
		return 0, nil
	}
	// At these times, another part begins to decide, and nothing announces that.
	for _, at := range [...]base.Instant{g.offlineAt, g.unansweredAt, g.registerAt} {
		if at > now {
			pause = min(pause, at.Since(now))
		}
	}
	return pause, g.changes.Channel()
}

// readyIn makes the checks of decide, and takes nothing that a call would take.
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

// currentBackoff is nil unless the circuit is ready until it rejects a call.
func (g *Gate) currentBackoff(now base.Instant) *backoff {
	v, b := &g.view, g.breaker
	switch {
	case b == nil && g.holdUntil == base.Never && (v.admit == base.AdmitAsk || v.rejection.Down):
		return &g.backoff
	case b == nil || g.localChoice() == base.UnreachableAllow:
		return nil
	// The requests for permits get no answer. Only a call sends the next one.
	case now >= g.unansweredAt && now < g.offlineAt:
		return &b.backoff
	case b.state == base.StateHalfOpen && g.localChoice() == base.UnreachableLocal:
		return &b.backoff
	}
	return nil
}

// backOff follows the rejection in g.rejection.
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

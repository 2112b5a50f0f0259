package admission

import (
	"context"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file says when the process should try its next call.
//
// A consumer of a queue pauses while its calls would be rejected. It cannot wait for the circuit to
// close: only a call shows that the dependency is back, and a fleet that waits makes none. So each
// pause ends after a time, or earlier if a new *view* (a node's message about the circuit) allows
// calls. A circuit is *ready* when the consumer should try a call. That call can still be rejected.
//
// An open circuit rejects all calls, so its pause is the rest of the open period. A half-open
// circuit admits some calls, and so does an adaptive circuit that has *stopped* the fleet because
// its dependency is down. The process cannot know which calls will pass. So a half-open or stopped
// circuit is ready until it rejects a call. That rejection begins a short pause, the *backoff*. The
// backoff lasts for the rejection's time to retry, but at least 0.5 s and at most 5 s.
//
// For example, a circuit that stays open for 40 s more is ready in 40 s. A stopped circuit is ready
// now. If it then rejects a call with a time to retry of 3 s, it is ready in 3 s.
//
// Terms:
//   - mode: an operator's order to reject all calls of a circuit, or to admit all.
//   - hold: a short wait of all new calls. It begins when the failures of this process are enough
//     to open the circuit, and ends when the cluster has answered their report.
//   - offline breaker: an ordinary breaker in this process. It decides while the cluster cannot,
//     and while the cluster has suspended this client because only its calls fail.
//   - permit: the cluster's permission for one call to test the dependency of a half-open circuit.
//   - gate: the object that has all that this process knows about one circuit. It admits or rejects
//     the calls of that circuit.
//
// See "Readiness" in docs/internals/protocol.md.

const (
	// The bounds of a backoff. Each has a second use. ReadyIn returns shortestBackoff if the open
	// period has passed, but the view still says "open". It returns longestBackoff if calls are
	// rejected without a known end, so that the consumer asks again.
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

// nextLook returns the time after which WaitReady checks the circuit again, or 0 if the circuit is
// ready. WaitReady checks earlier if the channel changed is closed. nextLook takes the lock.
func (g *Gate) nextLook() (pause time.Duration, changed <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := base.Now()
	if pause = g.readyIn(now); pause == 0 {
		return 0, nil
	}
	// At these times the circuit goes offline, or may be registered again. The answer can change
	// then, and nothing closes the channel for that.
	for _, at := range [...]base.Instant{g.offlineAt, g.unansweredAt, g.registerAt} {
		if at > now {
			pause = min(pause, at.Since(now))
		}
	}
	return pause, g.changes.Channel()
}

// readyIn finds out what would decide about the next call, and returns how long that rejects calls.
// Unlike a call, it takes no permit and counts nothing.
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

// currentBackoff returns the backoff that applies now: that of the view, or that of the offline
// breaker. It is nil in the states that have none, such as closed and open.
func (g *Gate) currentBackoff(now base.Instant) *backoff {
	v, b := &g.view, g.breaker
	switch {
	case b == nil && g.holdUntil == base.Never && (v.admit == base.AdmitAsk || v.rejection.Down):
		return &g.backoff
	case b == nil || g.localChoice() == base.UnreachableAllow:
		return nil
	// The circuit is offline because its requests for permits get no answer. Only a call sends the
	// next request, so the consumer must keep trying calls.
	case now >= g.unansweredAt && now < g.offlineAt:
		return &b.backoff
	case b.state == base.StateHalfOpen && g.localChoice() == base.UnreachableLocal:
		return &b.backoff
	}
	return nil
}

// backOff begins the backoff for the rejection in g.rejection, if the circuit is in a state that
// has one.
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

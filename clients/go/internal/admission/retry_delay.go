package admission

import (
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file computes when a rejected call should be tried again. See "Advice" and "Shedding" in
// docs/internals/mechanisms.md.

const (
	firstAdvice, longestAdvice = 500 * time.Millisecond, 20 * time.Second
	// After this silence beyond advice.until, the advice begins again.
	adviceGrace = time.Second
)

// An advice grows from the rejection at since. until is the latest time at which a caller was told
// to return. It needs the lock of its Gate.
type advice struct{ since, until base.Instant }

func (a *advice) next(now base.Instant) time.Duration {
	if now > a.until.Add(adviceGrace) {
		a.since = now
	}
	// Calls read the clock before they take the lock, so now can be before since.
	pause := base.Jitter(min(firstAdvice+2*max(0, now.Since(a.since)), longestAdvice), 1, 1.5)
	a.until = max(a.until, now.Add(pause))
	return pause
}

// A backlog spreads the returns of shed calls. end is its next free place. It needs the gate's
// lock.
type backlog struct{ end base.Instant }

// push returns the time to retry for one more shed call.
func (b *backlog) push(advice *base.ViewRejection, now base.Instant) time.Duration {
	if advice.Spacing == 0 {
		return advice.RetryAfter.Duration()
	}
	ahead := max(0, b.end.Since(now))
	if ahead > advice.MaxBacklog.Duration() {
		ahead = 0
	}
	b.end = now.Add(ahead).Add(advice.Spacing.Duration())
	return ahead + base.Jitter(advice.RetryAfter.Duration(), 0.5, 1.5)
}

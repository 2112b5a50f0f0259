package admission

import (
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

const (
	firstAdvice, longestAdvice = 500 * time.Millisecond, 20 * time.Second
	// If no call returns within this time after the last advised one, the advice begins again.
	adviceGrace = time.Second
)

// An advice is a time to retry that grows while a probe runs: "Advice after the open period" in
// docs/internals/protocol.md. It needs the gate's lock.
type advice struct{ since, until base.Instant }

// next returns the advice for one more rejected call.
func (a *advice) next(now base.Instant) time.Duration {
	if now > a.until.Add(adviceGrace) {
		a.since = now
	}
	// Calls read the clock before they take the lock, so now can be before since.
	pause := base.Jitter(min(firstAdvice+2*max(0, now.Since(a.since)), longestAdvice), 1, 1.5)
	a.until = max(a.until, now.Add(pause))
	return pause
}

// A backlog spreads the times to retry, so that rejected jobs return one after the other:
// "Shedding" in docs/internals/protocol.md. It needs the gate's lock.
type backlog struct{ end base.Instant }

// push returns the advice for one more rejected call.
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

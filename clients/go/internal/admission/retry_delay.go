package admission

import (
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file computes how long a rejected caller should wait when the client does not know when the
// circuit will admit calls again. The delays grow and are spread out, so that the callers neither
// poll in a tight loop nor all return at once. See "Retry delay" and "Shedding" in
// docs/internals/protocol.md.

const (
	firstRetryDelay, longestRetryDelay = 500 * time.Millisecond, 20 * time.Second
	// The delay starts over if no call is rejected for this long after all callers were due back.
	retryDelayGrace = time.Second
)

// A retryDelay grows with the time since the first rejection, at since. until is the latest time at
// which a caller was told to return. It needs the lock of its Gate.
type retryDelay struct{ since, until base.Instant }

func (d *retryDelay) next(now base.Instant) time.Duration {
	if now > d.until.Add(retryDelayGrace) {
		d.since = now
	}
	// Calls read the clock before they take the lock, so now can be before since.
	pause := base.Jitter(min(firstRetryDelay+2*max(0, now.Since(d.since)), longestRetryDelay), 1, 1.5)
	d.until = max(d.until, now.Add(pause))
	return pause
}

// A backlog spreads the returns of shed calls. end is its next free place. It needs the gate's
// lock.
type backlog struct{ end base.Instant }

// push returns the time to retry for one more shed call.
func (b *backlog) push(rejection *base.ViewRejection, now base.Instant) time.Duration {
	if rejection.Spacing == 0 {
		return rejection.RetryAfter.Duration()
	}
	ahead := max(0, b.end.Since(now))
	if ahead > rejection.MaxBacklog.Duration() {
		ahead = 0
	}
	b.end = now.Add(ahead).Add(rejection.Spacing.Duration())
	return ahead + base.Jitter(rejection.RetryAfter.Duration(), 0.5, 1.5)
}

package admission

import (
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file computes the time after which a rejected call should be tried again. That time is only
// advice, and delays no admission. There are two cases.
//
// Jobs that obey the time to retry of a rejection all return when the circuit's open period ends.
// Only one of them can be the *probe*, the call that tests whether the dependency is back. If the
// others were told to retry at once, they would use up their attempts while the probe runs. So
// their time to retry, the *advice*, grows while rejected calls keep coming.
//
// For example, the first such call is told to wait 0.5 s. A call that comes 1 s later is told
// 2.5 s, and one after 4 s is told 8.5 s. The growth ends at 20 s, and each time is multiplied by a
// random 1 to 1.5. The advice begins again at 0.5 s if no call has come by 1 s after the latest
// advised time.
//
// An adaptive circuit *sheds* calls while its dependency is overloaded or down: it rejects a part
// of them. If 1,000 rejected jobs were all told to retry in 3 s, they would return together and be
// rejected again. So each rejection takes the next place in an imaginary queue, the *backlog*, and
// is told to return when its turn comes.
//
// The node states the numbers. For example, with a time to retry of 3 s and a spacing of 100 ms,
// the first of a burst of jobs is told about 3 s, the second 3.1 s, and the 51st 8 s. The 3 s are
// multiplied by a random 0.5 to 1.5. A backlog that exceeds the node's maximum begins again at 0.
//
// See "Advice after the open period" and "Shedding" in docs/internals/protocol.md.

const (
	firstAdvice, longestAdvice = 500 * time.Millisecond, 20 * time.Second
	// If no call returns within this time after the last advised one, the advice begins again.
	adviceGrace = time.Second
)

// An advice is the time to retry that grows while a probe runs. since is the first rejection of the
// current series, and until is the latest time at which a caller was told to return. It needs the
// lock of its Gate.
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

// A backlog is the imaginary queue of shed calls, and end is its next free place. It needs the lock
// of its Gate.
type backlog struct{ end base.Instant }

// push returns the time to retry for one more shed call. advice has the node's numbers.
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

package admission

import (
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file computes the time after which a rejected call should be tried again. That time is only
// a hint: a call that comes earlier can still be admitted. There are two cases: calls after an open
// period, and calls that an adaptive circuit rejects.
//
// Jobs that obey the time to retry of a rejection all return when the circuit's open period ends.
// Only one of them can be the *probe*, the call that tests whether the dependency is back. If the
// others were told to retry at once, they would use up their attempts while the probe runs. So
// their time to retry, the *advice*, grows while rejected calls keep coming.
//
// The advice is 0.5 s, plus twice the time since the first of these rejections, and at most 20 s.
// So the first call is told 0.5 s. A call that comes 1 s later is told 0.5 + 2 × 1 = 2.5 s, and one
// that comes 4 s later 0.5 + 2 × 4 = 8.5 s. Each result is then multiplied by a random 1 to 1.5.
//
// The client remembers the latest moment at which it has told a caller to return. If the next
// rejection comes more than 1 s after that moment, the advice begins again at 0.5 s.
//
// An adaptive circuit *sheds* calls while its dependency is overloaded or down: it rejects a part
// of them. If 1,000 rejected jobs were all told to retry in 3 s, they would return together and be
// rejected again. So each rejection takes the next place in an imaginary queue, the *backlog*, and
// is told to return when its turn comes.
//
// A node of the cluster sends three durations: a basic time to retry, the *spacing* between two
// places, and the maximum length of the backlog. A call is told the basic time, plus one spacing
// for each place ahead of it. For example, the basic time is 3 s, the spacing is 100 ms, and many
// jobs are rejected at once. The first is told 3 s, the second 3.1 s, and the 51st 3 + 50 × 0.1 =
// 8 s.
//
// The basic time is also multiplied by a random 0.5 to 1.5. The backlog shrinks as time passes. If
// it grows beyond its maximum length, it begins again as an empty one.
//
// Terms:
//   - gate: the object that has all that this process knows about one circuit. It admits or rejects
//     the calls of that circuit.
//
// See "Advice after the open period" and "Shedding" in docs/internals/protocol.md.

const (
	firstAdvice, longestAdvice = 500 * time.Millisecond, 20 * time.Second
	// If the next rejection comes more than this time after advice.until, the advice begins again
	// at firstAdvice.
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

// push returns the time to retry for one more shed call. The parameter advice has the three
// durations that the node has sent.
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

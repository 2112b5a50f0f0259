package brama

import "time"

// A backlog spreads the times to retry, so that rejected jobs return one after the other:
// "Shedding" in docs/internals/protocol.md. It needs the gate's lock.
type backlog struct{ end instant }

// push returns the advice for one more rejected call.
func (b *backlog) push(advice *viewRejection, now instant) time.Duration {
	if advice.Spacing == 0 {
		return advice.RetryAfter.duration()
	}
	ahead := max(0, b.end.since(now))
	if ahead > advice.MaxBacklog.duration() {
		ahead = 0
	}
	b.end = now.add(ahead).add(advice.Spacing.duration())
	return ahead + jitter(advice.RetryAfter.duration(), 0.5, 1.5)
}

package admission

import (
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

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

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

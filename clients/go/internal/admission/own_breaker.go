package admission

import (
	"cmp"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// The pause after a failed probe, while a breaker of this process would admit calls.
const shortPause = 5 * time.Second

// An ownBreaker knows when a breaker of this process alone would probe: "After a failed probe" in
// docs/internals/protocol.md. It follows the calls since the last success, as if the rejected ones
// had failed. Its zero value is closed.
type ownBreaker struct {
	attempts, failures   int64
	probeAt, windowUntil base.Instant
}

func ownLimit(rules *OfflineRules) int64 { return int64(cmp.Or(rules.Failures, rules.MinCalls, 1)) }

// add counts calls that have failed, or else were rejected.
func (o *ownBreaker) add(calls int64, hasFailed bool, rules *OfflineRules, now base.Instant) {
	if hasFailed {
		o.failures += calls
	}
	if now < o.probeAt {
		return
	}
	limit := ownLimit(rules)
	if rules.Failures == 0 && o.attempts < limit && now >= o.windowUntil {
		o.attempts, o.windowUntil = 0, now.Add(rules.Window)
	}
	if o.attempts += calls; o.attempts >= limit {
		o.probeAt = now.Add(rules.Open)
	}
}

func (o *ownBreaker) open(rules *OfflineRules, now base.Instant) {
	o.add(ownLimit(rules), true, rules, now)
}

// retryAt is the end of an open period that begins now.
func (o *ownBreaker) retryAt(rules *OfflineRules, now base.Instant) base.Instant {
	longest, until := now.Add(rules.Open), now.Add(shortPause)
	if longest == base.Never {
		return base.Never
	} else if o.failures >= ownLimit(rules) {
		until = max(until, o.probeAt)
	}
	return min(longest, until)
}

package admission

import (
	"cmp"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file says how long a client without its cluster waits after a failed probe. See "Own
// breaker" in docs/internals/mechanisms.md.

// The pause after a failed probe, while this process has had too few failures to open a breaker.
const shortPause = 5 * time.Second

// An ownBreaker knows when a breaker of this process alone would probe. Its zero value is closed.
type ownBreaker struct {
	// The calls that this breaker would have admitted, and the calls that have really failed.
	attempts, failures int64
	// When this breaker admits its next call, and when the window of a failure rate ends. Rare
	// calls never reach a rate's minimum, so attempts then begins again.
	probeAt, windowUntil base.Instant
}

// ownLimit is the number of failures that open the breaker.
func ownLimit(rules *OfflineRules) int64 { return int64(cmp.Or(rules.Failures, rules.MinCalls, 1)) }

// add counts calls that have failed. If hasFailed is false, they were rejected instead.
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

// open adds, in one step, the number of failures that opens the own breaker.
func (o *ownBreaker) open(rules *OfflineRules, now base.Instant) {
	o.add(ownLimit(rules), true, rules, now)
}

// retryAt is the end of an open period of the offline breaker that begins now.
func (o *ownBreaker) retryAt(rules *OfflineRules, now base.Instant) base.Instant {
	longest, until := now.Add(rules.Open), now.Add(shortPause)
	if longest == base.Never {
		return base.Never
	} else if o.failures >= ownLimit(rules) {
		until = max(until, o.probeAt)
	}
	return min(longest, until)
}

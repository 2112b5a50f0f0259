package brama

import (
	"cmp"
	"time"
)

// The pause after a failed probe, while a breaker of this process would admit calls.
const shortPause = 5 * time.Second

// An ownBreaker knows when a breaker of this process alone would probe: "Offline" in
// docs/internals/protocol.md. It follows the calls since the last success, as if the rejected ones
// had failed. Its zero value is closed.
type ownBreaker struct {
	attempts, failures   int64
	probeAt, windowUntil instant
}

func ownLimit(rules *offlineRules) int64 { return int64(cmp.Or(rules.failures, rules.minCalls, 1)) }

// add counts calls that have failed, or else were rejected.
func (o *ownBreaker) add(calls int64, hasFailed bool, rules *offlineRules, now instant) {
	if hasFailed {
		o.failures += calls
	}
	if now < o.probeAt {
		return
	}
	limit := ownLimit(rules)
	if rules.failures == 0 && o.attempts < limit && now >= o.windowUntil {
		o.attempts, o.windowUntil = 0, now.add(rules.window)
	}
	if o.attempts += calls; o.attempts >= limit {
		o.probeAt = now.add(rules.open)
	}
}

func (o *ownBreaker) open(rules *offlineRules, now instant) { o.add(ownLimit(rules), true, rules, now) }

// retryAt is the end of an open period that begins now.
func (o *ownBreaker) retryAt(rules *offlineRules, now instant) instant {
	longest, until := now.add(rules.open), now.add(shortPause)
	if longest == never {
		return never
	} else if o.failures >= ownLimit(rules) {
		until = max(until, o.probeAt)
	}
	return min(longest, until)
}

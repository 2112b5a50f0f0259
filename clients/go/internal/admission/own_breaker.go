package admission

import (
	"cmp"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file says how long a client without its cluster waits after a failed probe.
//
// While the cluster cannot decide, a breaker in this process does: the *offline breaker*. It can
// begin open because the shared circuit was open, although this process has had few failures or
// none. If its *probe* (the call that tests the dependency) then fails, a whole new open period can
// be far too long. A process without Brama might still be calling, and would notice a recovery
// sooner.
//
// So the client keeps a model of the breaker that this process would have alone, the *own breaker*.
// It rejects no call, and only says how long the offline breaker stays open after such a probe. It
// follows the calls since the last success, as if the rejected ones had failed.
//
// For example, 5 failures open a breaker for 60 s, and the process calls once a second. The circuit
// opens at 0 s because of other clients, and the first offline probe is at 55 s. Until this process
// has had 5 failures itself, it probes every 5 s: at 55, 60, 65, 70 and 75 s. Then it probes when
// the own breaker would: at 124 and 184 s.
//
// See "After a failed probe" in docs/internals/protocol.md.

// The pause after a failed probe, while this process has had too few failures to open a breaker.
const shortPause = 5 * time.Second

// An ownBreaker knows when a breaker of this process alone would probe. Its zero value is closed.
type ownBreaker struct {
	// The calls that this breaker would have admitted, and the calls that have really failed.
	attempts, failures int64
	// When this breaker admits its next call. With only a rule for a rate, attempts begins again at
	// windowUntil, because rare calls never meet a rate.
	probeAt, windowUntil base.Instant
}

// ownLimit is the number of failures that open the breaker.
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

// open counts as many failures at once as open the breaker.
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

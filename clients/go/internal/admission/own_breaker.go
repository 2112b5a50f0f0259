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
// It rejects no call, and only says how long the offline breaker stays open after such a probe. The
// model counts the calls since the last success, and assumes that each rejected call would have
// failed too.
//
// After a failed probe, the offline breaker stays open for 5 s while this client has had too few
// real failures to open a breaker. Once it has had enough, the offline breaker stays open until the
// own breaker would probe, and for at least 5 s. It never stays open for longer than the policy's
// open period.
//
// For example, 5 failures open a breaker for 60 s, and the program calls once a second:
//   - At 0 s, the failures of other clients open the circuit. The calls at 0, 1, 2, 3 and 4 s are
//     rejected. The model takes them for 5 failures, so it opens at 4 s. It would probe at 4 + 60 =
//     64 s, and then at 124 s and 184 s.
//   - At 55 s, the client has lost the cluster, and makes its first probe. All probes fail. They
//     come 5 s apart, at 55, 60, 65, 70 and 75 s.
//   - The probe at 75 s is the fifth real failure. So the next probes are those of the model, at
//     124 s and 184 s.
//
// See "After a failed probe" in docs/internals/protocol.md.

// The pause after a failed probe, while this process has had too few failures to open a breaker.
const shortPause = 5 * time.Second

// An ownBreaker knows when a breaker of this process alone would probe. Its zero value is closed.
type ownBreaker struct {
	// The calls that this breaker would have admitted, and the calls that have really failed.
	attempts, failures int64
	// probeAt is when this breaker admits its next call.
	//
	// windowUntil serves a policy that opens only at a failure rate. Such a policy needs a minimum
	// of calls within a window of time, so rare calls never open it. To model that, attempts
	// returns to 0 at windowUntil if it has not reached the minimum.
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

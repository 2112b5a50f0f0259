package admission

import (
	"cmp"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file spaces the probes of an offline breaker that has inherited its open state, for example
// from the cluster. Waiting a whole open period after each failed probe could keep this process
// blocked for longer than an ordinary local breaker would. So a shadow breaker, which never decides
// a call, tracks when such a breaker would probe. See "Shadow breaker" in
// docs/internals/protocol.md.

// The pause after a failed probe, while this process has had too few failures to open a breaker.
const shortPause = 5 * time.Second

// An shadowBreaker knows when a breaker of this process alone would probe. Its zero value is
// closed.
type shadowBreaker struct {
	// The calls that this breaker would have admitted, and the calls that have really failed.
	attempts, failures int64
	// When this breaker admits its next call, and when the window of a failure rate ends. Rare
	// calls never reach a rate's minimum, so attempts then begins again.
	probeAt, windowUntil base.Instant
}

// shadowThreshold is the number of failures that open the breaker.
func shadowThreshold(rules *OfflineRules) int64 {
	return int64(cmp.Or(rules.Failures, rules.MinCalls, 1))
}

// add counts calls that have failed. If hasFailed is false, they were rejected instead.
func (s *shadowBreaker) add(calls int64, hasFailed bool, rules *OfflineRules, now base.Instant) {
	if hasFailed {
		s.failures += calls
	}
	if now < s.probeAt {
		return
	}
	limit := shadowThreshold(rules)
	if rules.Failures == 0 && s.attempts < limit && now >= s.windowUntil {
		s.attempts, s.windowUntil = 0, now.Add(rules.Window)
	}
	if s.attempts += calls; s.attempts >= limit {
		s.probeAt = now.Add(rules.Open)
	}
}

// open adds, in one step, the number of failures that opens the shadow breaker.
func (s *shadowBreaker) open(rules *OfflineRules, now base.Instant) {
	s.add(shadowThreshold(rules), true, rules, now)
}

// retryAt is the end of an open period of the offline breaker that begins now.
func (s *shadowBreaker) retryAt(rules *OfflineRules, now base.Instant) base.Instant {
	longest, until := now.Add(rules.Open), now.Add(shortPause)
	if longest == base.Never {
		return base.Never
	} else if s.failures >= shadowThreshold(rules) {
		until = max(until, s.probeAt)
	}
	return min(longest, until)
}

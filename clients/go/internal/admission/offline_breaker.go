package admission

import (
	"cmp"
	"slices"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file has the breaker that decides without the cluster. See "Offline breaker" and
// "Suspension" in docs/internals/protocol.md.

// An offlineBreaker decides for a gate without the cluster. Its methods need the gate's lock.
type offlineBreaker struct {
	state  base.State
	reason string
	// When the next probe can begin.
	retryAt base.Instant
	// The one probe that may run, until retryAt.
	probe *grant
	// probes tracks the probes of this half-open period. It is nil in the other states.
	probes *probes
	// The probes of the last half-open period, from which the next learns whether siblings wait.
	earlier *probes
	// The recent calls, for a policy with a failure rate.
	window window
	// A view, a hold or a suspension has opened the breaker, so Gate.shadow times its probes.
	inherited bool
	backoff   backoff
}

func (b *offlineBreaker) open(reason string, until base.Instant) {
	*b = offlineBreaker{state: base.StateOpen, reason: reason, retryAt: until, inherited: b.inherited, earlier: cmp.Or(b.probes, b.earlier)}
}

// inherit opens the breaker for another cause than its own count of failures.
func (b *offlineBreaker) inherit(reason string, until base.Instant) {
	b.inherited = true
	b.open(reason, until)
}

func (b *offlineBreaker) close() { *b = offlineBreaker{state: base.StateClosed} }

// advance allows a new probe once the open period has passed, or the last probe has run for 30 s.
func (b *offlineBreaker) advance(now base.Instant) {
	if b.state != base.StateClosed && now >= b.retryAt {
		if b.state, b.probe = base.StateHalfOpen, nil; b.probes == nil {
			b.probes = &probes{siblingsWait: b.earlier != nil && b.earlier.siblingsWait}
		}
	}
}

// owns reports whether the call is a probe of the current half-open period. b can be nil.
func (b *offlineBreaker) owns(granted *grant) bool {
	return b != nil && b.probes != nil && b.probes == granted.period
}

// decideLocally is decide while there is an offline breaker.
func (g *Gate) decideLocally(now base.Instant, call *caller) (*grant, base.Instant) {
	if now >= g.unansweredAt && now < g.offlineAt {
		// Only an answer about a permit ends this state, so keep asking in the background.
		g.ask(now)
	}
	switch b, choice := g.breaker, g.localChoice(); {
	case choice == base.UnreachableReject:
		// The gate's state is still "closed" if this call could not wait for the first view.
		return g.rejectIn(base.StateOpen, causeOffline, "the cluster does not decide about this circuit now", RetryHint{pause: offlineRetry})
	case choice == base.UnreachableAllow || b.state == base.StateClosed:
		return g.decideThrottled(now, call)
	case b.state == base.StateOpen:
		return g.reject(g.localCause(), b.reason, RetryHint{at: b.retryAt})
	case b.probes.coversCall(now):
		return nestedGrant, 0
	case b.probe == nil:
		// Without a permit, the probe has generation 0, and counts only in the totals.
		b.probe, b.retryAt = b.probes.begin(newProbe(0, g.current.epoch, ""), now), now.Add(probeWaitLimit)
		return b.probe, 0
	default:
		return g.decideBesideProbe(b.probes, now, call, true)
	}
}

// localChoice says whether the breaker decides, or all calls are allowed or rejected.
func (g *Gate) localChoice() base.Unreachable {
	if g.suspended || g.env.Alone.Load() {
		return base.UnreachableLocal
	}
	return g.env.Settings.OnUnreachable
}

func (g *Gate) localCause() Cause {
	switch {
	case g.suspended:
		return causeSuspended
	case g.env.Settings.Standalone:
		return causeState
	}
	return causeOffline
}

// refreshBreaker makes sure that there is a breaker exactly while the view does not decide.
func (g *Gate) refreshBreaker(now base.Instant) {
	v := &g.view
	g.obeyLastKnownMode(now)
	// A mode outranks each cause for being offline.
	offline := (now >= min(g.offlineAt, g.unansweredAt) || v.missing()) && now >= v.modeUntil
	if !offline && !g.suspended && now < g.holdUntil {
		g.breaker = nil
		return
	}
	if g.breaker == nil {
		g.breaker = &offlineBreaker{state: base.StateClosed}
		switch {
		case g.holdUntil != base.Never:
			g.breaker.inherit(g.holdReason, g.shadow.retryAt(&v.offline, min(now, g.holdUntil)))
		// A view with a mode hides the underlying state, so the breaker begins closed.
		case v.modeUntil != 0:
		case v.admit == base.AdmitNone:
			g.breaker.inherit(v.reason, v.retryAt)
		// The circuit is half-open. An open period that ends now makes the breaker half-open too.
		case v.admit == base.AdmitAsk:
			g.breaker.inherit(v.reason, now)
		}
	}
	g.breaker.advance(now)
}

// isExemptClientError reports whether o is a client error that no rule of the policy counts.
func (g *Gate) isExemptClientError(o *outcome.Outcome) bool {
	return o.Kind == outcome.Failed && o.IsClientError(g.MayBeAdaptive()) && !g.view.hasOwnRule(o.Class)
}

// obey opens the breaker if the suspension is new and names this client.
func (g *Gate) obey(s *base.Suspension, now base.Instant) {
	if s == nil || !slices.ContainsFunc(s.Sessions, g.env.Reporter.IsOwn) {
		return
	}
	if g.suspensionMessage = s.Message; s.Revision == g.lastSuspension {
		return
	}
	g.suspended, g.lastSuspension = true, s.Revision
	g.refreshBreaker(now)
	// The failures are this client's own, so a breaker of this process alone would be open too.
	g.shadow.open(&g.view.offline, now)
	g.breaker.inherit(s.Reason, now.Add(s.Remaining.OrForever()))
}

// A window counts the recent calls of this process for a failure rate.
type window [10]bucket

// A bucket has the calls of a tenth of the window.
type bucket struct {
	number          int64
	calls, failures uint64
}

func (w *window) numberAt(length time.Duration, now base.Instant) int64 {
	return int64(now) / max(int64(length)/int64(len(w)), 1)
}

func (w *window) add(k outcome.Kind, count uint64, rules *OfflineRules, at base.Instant) {
	number := w.numberAt(rules.Window, at)
	part := &w[number%int64(len(w))]
	if part.number != number {
		*part = bucket{number: number}
	}
	if part.calls += count; k == outcome.Failed {
		part.failures += count
	}
}

// evaluate reports whether the failures reach the rate, and whether the calls are enough for it.
func (w *window) evaluate(rules *OfflineRules, now base.Instant) (failing, enough bool) {
	var calls, failures uint64
	number := w.numberAt(rules.Window, now)
	for i := range w {
		if part := &w[i]; part.number > number-int64(len(w)) && part.number <= number {
			calls, failures = calls+part.calls, failures+part.failures
		}
	}
	return failures > 0 && float64(failures)/float64(calls) >= rules.Rate, calls >= uint64(rules.MinCalls)
}

func (w *window) reachesRate(rules *OfflineRules, now base.Instant) bool {
	failing, enough := w.evaluate(rules, now)
	return failing && enough
}

// OpenAlone opens the breaker of a standalone client for period, or if that is 0, as the policy
// says.
func (g *Gate) OpenAlone(reason string, period time.Duration) {
	g.update(func(now base.Instant) {
		g.refresh(now)
		g.breaker.open(reason, now.Add(cmp.Or(period, g.view.offline.Open)))
	})
}

// ResetAlone closes the breaker of a standalone client, and clears its failures.
func (g *Gate) ResetAlone() {
	g.update(func(now base.Instant) {
		g.refresh(now)
		g.breaker.close()
		g.beginEpoch(now)
	})
}

// StatusAlone returns the state of a standalone client's circuit, its totals and its longest run.
func (g *Gate) StatusAlone() (state base.State, calls base.Summary, failures int) {
	g.update(func(now base.Instant) {
		g.refresh(now)
		// A standalone client sends no reports, so all its outcomes add up in buffer.old.
		state, calls = g.state, *g.buffer.old.totals()
		for _, r := range g.runs {
			failures = max(failures, r.failures)
		}
	})
	return state, calls, failures
}

package brama

import (
	"cmp"
	"slices"
	"time"
)

// A offlineBreaker decides for a gate without the cluster: "Offline" in docs/internals/protocol.md.
type offlineBreaker struct {
	state  circuitState
	reason string
	// When the next probe can begin.
	retryAt instant
	// The probe that has the only place, until retryAt.
	probe *grant
	// Set while it is half-open.
	probes *probes
	// The probes of the last half-open period. Their rule for siblings lasts until it closes.
	earlier *probes
	window  window
	// A view, a hold or a suspension has opened it, and it has not closed since.
	inherited bool
}

func (b *offlineBreaker) open(reason string, until instant) {
	*b = offlineBreaker{state: stateOpen, reason: reason, retryAt: until, inherited: b.inherited, earlier: cmp.Or(b.probes, b.earlier)}
}

func (b *offlineBreaker) inherit(reason string, until instant) {
	b.inherited = true
	b.open(reason, until)
}

func (b *offlineBreaker) close() { *b = offlineBreaker{state: stateClosed} }

func (b *offlineBreaker) advance(now instant) {
	if b.state != stateClosed && now >= b.retryAt {
		if b.state, b.probe = stateHalfOpen, nil; b.probes == nil {
			b.probes = &probes{siblingsWait: b.earlier != nil && b.earlier.siblingsWait}
		}
	}
}

// owns reports whether the call is a probe of the current half-open period. b can be nil.
func (b *offlineBreaker) owns(granted *grant) bool {
	return b != nil && b.probes != nil && b.probes == granted.period
}

func (g *gate) decideLocally(now instant, call *caller) (*grant, instant) {
	if now >= g.unansweredAt && now < g.offlineAt {
		g.ask(now) // The call does not wait for the answer.
	}
	switch b, choice := g.breaker, g.localChoice(); {
	case choice == unreachableReject:
		// A call that cannot wait for the first view is rejected before the state is known.
		return g.rejectIn(stateOpen, causeOffline, "the cluster does not decide about this circuit now", retryHint{pause: time.Second})
	case choice == unreachableAllow || b.state == stateClosed:
		return g.current, 0
	case b.state == stateOpen:
		return g.reject(g.localCause(), b.reason, retryHint{at: b.retryAt})
	case b.probes.coversCall(now):
		return nestedGrant, 0
	case b.probe == nil:
		b.probe, b.retryAt = b.probes.begin(newProbe(0, g.current.epoch, ""), now), now.add(probeWaitLimit)
		return b.probe, 0
	default:
		return g.decideBesideProbe(b.probes, now, call, true)
	}
}

func (g *gate) localChoice() unreachableChoice {
	if g.suspended || g.env.Cluster.IsAlone() {
		return unreachableLocal
	}
	return g.env.Settings.OnUnreachable
}

func (g *gate) localCause() rejectionCause {
	switch {
	case g.suspended:
		return causeSuspended
	case g.env.Settings.Standalone:
		return causeState
	}
	return causeOffline
}

// refreshBreaker makes sure that there is a breaker exactly while the view does not decide.
func (g *gate) refreshBreaker(now instant) {
	v := &g.view
	g.obeyHeardMode(now)
	offline := (now >= min(g.offlineAt, g.unansweredAt) || v.missing()) && now >= v.modeUntil
	if !offline && !g.suspended && now < g.holdUntil {
		g.breaker = nil
		return
	}
	if g.breaker == nil {
		g.breaker = &offlineBreaker{state: stateClosed}
		switch {
		case g.holdUntil != never:
			g.breaker.inherit(g.holdReason, g.own.retryAt(&v.offline, min(now, g.holdUntil)))
		case v.modeUntil != 0: // The view does not have the state below a mode.
		case v.admit == admitNone:
			g.breaker.inherit(v.reason, v.retryAt)
		case v.admit == admitAsk:
			g.breaker.inherit(v.reason, now)
		}
	}
	g.breaker.advance(now)
}

func (g *gate) endLocalProbe(o *outcome, now instant) {
	if o.kind == failed {
		until := now.add(g.view.offline.open)
		if g.breaker.inherited {
			until = g.own.retryAt(&g.view.offline, now)
		}
		g.breaker.open(publicReason(o.text()), until)
		return
	}
	g.breaker.close()
	g.suspended = false
	g.beginEpoch(now)
}

func (g *gate) obey(s *suspension, now instant) {
	if s == nil || s.Revision == g.lastSuspension || !slices.ContainsFunc(s.Sessions, g.env.Reporter.IsOwn) {
		return
	}
	g.suspended, g.lastSuspension = true, s.Revision
	g.refreshBreaker(now)
	g.own.open(&g.view.offline, now)
	g.breaker.inherit(s.Reason, now.add(s.Remaining.orForever()))
}

// A window counts the recent calls of this process, for a failure rate.
type window [10]bucket

// A bucket has the calls of a tenth of the window.
type bucket struct {
	number          int64
	calls, failures uint64
}

func (w *window) numberAt(length time.Duration, now instant) int64 {
	return int64(now) / max(int64(length)/int64(len(w)), 1)
}

func (w *window) add(k kind, count uint64, rules *offlineRules, at instant) {
	number := w.numberAt(rules.window, at)
	part := &w[number%int64(len(w))]
	if part.number != number {
		*part = bucket{number: number}
	}
	if part.calls += count; k == failed {
		part.failures += count
	}
}

// evaluate reports whether the failures reach the rate, and whether the calls are enough for it.
func (w *window) evaluate(rules *offlineRules, now instant) (failing, enough bool) {
	var calls, failures uint64
	number := w.numberAt(rules.window, now)
	for i := range w {
		if part := &w[i]; part.number > number-int64(len(w)) && part.number <= number {
			calls, failures = calls+part.calls, failures+part.failures
		}
	}
	return failures > 0 && float64(failures)/float64(calls) >= rules.rate, calls >= uint64(rules.minCalls)
}

func (w *window) reachesRate(rules *offlineRules, now instant) bool {
	failing, enough := w.evaluate(rules, now)
	return failing && enough
}

// openAlone opens the breaker of a standalone client for the period, or for that of its rules if
// period is 0.
func (g *gate) openAlone(reason string, period time.Duration) {
	g.update(func(now instant) {
		g.refresh(now)
		g.breaker.open(reason, now.add(cmp.Or(period, g.view.offline.open)))
	})
}

// resetAlone closes the breaker of a standalone client, and clears its failures.
func (g *gate) resetAlone() {
	g.update(func(now instant) {
		g.refresh(now)
		g.breaker.close()
		g.beginEpoch(now)
	})
}

// statusAlone returns the state of a standalone client's circuit, all its calls, and its longest
// current run of failures.
func (g *gate) statusAlone() (state circuitState, calls callSummary, failures int) {
	g.update(func(now instant) {
		g.refresh(now)
		state, calls = g.state, g.outcomes.old.calls.callSummary
		for _, r := range g.runs {
			failures = max(failures, r.failures)
		}
	})
	return state, calls, failures
}

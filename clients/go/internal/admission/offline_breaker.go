package admission

import (
	"cmp"
	"slices"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file has the breaker that decides without the cluster.
//
// Calls need a guard also while the cluster cannot decide. So each circuit can fall back on a
// classic breaker in this process, the *offline breaker*. It also decides during a *suspension*, in
// which the cluster tells this client to reject its own calls because only they fail.
//
// For example, with the built-in policy, 5 failures in a row open the breaker for 60 s. It is then
// half-open, and admits one call as a *probe* of the dependency. A success of the probe closes the
// breaker, and a failure opens it again. If the probe has not ended after 30 s, another call may
// probe.
//
// The breaker begins in the state of the last view, so an open circuit stays open when the cluster
// is lost. The setting OnUnreachable can make the client allow or reject all calls instead. A
// standalone client has no cluster, and always decides with this breaker.
//
// Terms:
//   - gate: the object that has all that this process knows about one circuit. It admits or rejects
//     the calls of that circuit.
//   - view: what a node of the cluster tells this client about a circuit: whether to admit calls,
//     and when to report them.
//   - hold: a short wait of all new calls. It begins when the failures of this process are enough
//     to open the circuit, and ends when the cluster has answered their report.
//   - mode: an operator's order to reject all calls of a circuit, or to admit all.
//   - grant: the record of an admission. It says in which state of the circuit a call was admitted,
//     and whether the call is a probe.
//   - permit: the cluster's permission for one call to test the dependency of a half-open circuit.
//
// See "Offline" and "Suspension" in docs/internals/protocol.md.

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
	// The probes of the last half-open period. A *sibling* is a call that begins before a probe has
	// run for 100 ms, as in a group of parallel calls. Siblings wait for the probe's end if their
	// rejection has made the program cancel probes. The next half-open period takes that choice
	// over from here, until the breaker closes.
	earlier *probes
	// The recent calls, for a policy with a failure rate.
	window window
	// The breaker was opened by a view, a hold or a suspension, not by its own count of failures,
	// and has not closed since. After a failed probe, it then does not always stay open for a whole
	// open period. The *own breaker*, Gate.own, says for how long. That is a model of the breaker
	// that this process would have without Brama, which may have had too few failures to open.
	inherited bool
	// How long a consumer of a queue should wait after this breaker has rejected a call. The wait
	// ends early when the breaker opens, closes or is replaced.
	backoff backoff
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
	// The field period of a probe's grant points to the probes of its half-open period.
	return b != nil && b.probes != nil && b.probes == granted.period
}

// decideLocally decides about a call while there is an offline breaker. It returns a grant that
// admits the call, a time until which it waits, or neither for a rejection.
func (g *Gate) decideLocally(now base.Instant, call *caller) (*grant, base.Instant) {
	if now >= g.unansweredAt && now < g.offlineAt {
		// The circuit is offline only because its requests for a permit get no answer. So send
		// another request. The call does not wait for the answer.
		g.ask(now)
	}
	switch b, choice := g.breaker, g.localChoice(); {
	case choice == base.UnreachableReject:
		// The gate's state can still be "closed" if this call could not wait for the first view. So
		// the rejection names the state "open" itself.
		return g.rejectIn(base.StateOpen, causeOffline, "the cluster does not decide about this circuit now", RetryHint{pause: offlineRetry})
	case choice == base.UnreachableAllow || b.state == base.StateClosed:
		// g.current is the grant of all ordinary calls.
		return g.current, 0
	case b.state == base.StateOpen:
		return g.reject(g.localCause(), b.reason, RetryHint{at: b.retryAt})
	// A call inside a probe must pass. If a probe has failed because the client did not recognize
	// such a call, all calls pass while a probe runs. nestedGrant keeps their outcomes from
	// changing the state.
	case b.probes.coversCall(now):
		return nestedGrant, 0
	case b.probe == nil:
		// This call becomes the probe. It has no permit, and its generation 0 means that the
		// cluster counts its outcome only in the statistics.
		b.probe, b.retryAt = b.probes.begin(newProbe(0, g.current.epoch, ""), now), now.Add(probeWaitLimit)
		return b.probe, 0
	default:
		// A probe runs already. The call is rejected, unless it waits as a sibling.
		return g.decideBesideProbe(b.probes, now, call, true)
	}
}

// localChoice says whether the breaker decides, or all calls are allowed or rejected.
func (g *Gate) localChoice() base.Unreachable {
	// Alone says that the client is standalone or closed.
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
	// A node that is cut off from the majority can still tell a mode. If no other node can decide,
	// this copies that mode into the view.
	g.obeyHeardMode(now)
	// From offlineAt on, the client has lost the cluster. From unansweredAt on, the requests for a
	// permit have had no answer for too long. missing says that the circuit has no view. A mode
	// outranks all three until it ends.
	offline := (now >= min(g.offlineAt, g.unansweredAt) || v.missing()) && now >= v.modeUntil
	// holdUntil is Never without a hold. Once it has passed, the cluster has not answered in time.
	if !offline && !g.suspended && now < g.holdUntil {
		g.breaker = nil
		return
	}
	if g.breaker == nil {
		g.breaker = &offlineBreaker{state: base.StateClosed}
		switch {
		case g.holdUntil != base.Never:
			g.breaker.inherit(g.holdReason, g.own.retryAt(&v.offline, min(now, g.holdUntil)))
		// A view with a mode does not say which state the circuit would have without that mode. So
		// the breaker begins closed.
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

// endLocalProbe closes the breaker after a successful probe, and opens it again after a failed one.
func (g *Gate) endLocalProbe(o *outcome.Outcome, now base.Instant) {
	if o.Kind == outcome.Failed {
		// view.offline has the policy's rules for this breaker, and Open is its open period.
		until := now.Add(g.view.offline.Open)
		if g.breaker.inherited {
			until = g.own.retryAt(&g.view.offline, now)
		}
		g.breaker.open(outcome.PublicReason(o.Text()), until)
		return
	}
	g.breaker.close()
	g.suspended = false
	// The dependency has recovered, so the failures of earlier calls must not open the circuit.
	g.beginEpoch(now)
}

// obey opens the breaker if the suspension is new and names this client.
func (g *Gate) obey(s *base.Suspension, now base.Instant) {
	// Revision identifies the suspension. Sessions are the ids under which the suspended clients
	// send their reports.
	if s == nil || s.Revision == g.lastSuspension || !slices.ContainsFunc(s.Sessions, g.env.Reporter.IsOwn) {
		return
	}
	g.suspended, g.lastSuspension = true, s.Revision
	g.refreshBreaker(now)
	// The failures are this client's own, so a breaker of this process alone would be open too.
	g.own.open(&g.view.offline, now)
	g.breaker.inherit(s.Reason, now.Add(s.Remaining.OrForever()))
}

// A window counts the recent calls of this process, for a rule such as "half of the calls of the
// last 10 s have failed".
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

// OpenAlone opens the breaker of a standalone client for the given period. If period is 0, the
// policy's open period applies.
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

// StatusAlone returns the state of a standalone client's circuit, the counts of all its calls, and
// its current failures in a row. If classes of failures are counted apart, the last is the highest
// count.
func (g *Gate) StatusAlone() (state base.State, calls base.Summary, failures int) {
	g.update(func(now base.Instant) {
		g.refresh(now)
		// A standalone client sends no reports, so all its outcomes add up in outcomes.old. Each
		// entry of g.runs is one count of failures in a row.
		state, calls = g.state, g.outcomes.old.calls.Summary
		for _, r := range g.runs {
			failures = max(failures, r.failures)
		}
	})
	return state, calls, failures
}

package admission

import (
	"math"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file counts the outcomes of calls while the client decides without the cluster. They open
// and close the offline breaker. A recovery that the client has seen alone is also reported later,
// because the cluster's circuit would otherwise stay open until the next call. See "Offline
// breaker" and "Offline probes" in docs/internals/mechanisms.md.

// endOfflineProbe reports whether the call is a probe of the offline breaker. If so, its success
// closes the breaker, and its failure opens it again.
func (g *Gate) endOfflineProbe(granted *grant, o *outcome.Outcome, isExempt bool, now base.Instant) bool {
	b, hasFailed := g.breaker, o.Kind == outcome.Failed && !isExempt
	// If another probe has replaced this one, its success still counts, but not its failure.
	if !b.owns(granted) || (hasFailed && b.probe != granted) {
		return false
	}
	if hasFailed {
		until := now.Add(g.view.offline.Open)
		if b.inherited {
			until = g.shadow.retryAt(&g.view.offline, now)
		}
		b.open(outcome.PublicReason(o.ReportedReason()), until)
		return true
	}
	b.close()
	g.suspended = false
	// The dependency has recovered, so the failures of earlier calls must not open the circuit.
	g.beginEpoch(now)
	return true
}

// feedOfflineWindow opens the offline breaker when the recent calls reach the failure rate.
func (g *Gate) feedOfflineWindow(k outcome.Kind, now base.Instant) {
	if b, rules := g.breaker, &g.view.offline; b != nil && b.state == base.StateClosed && rules.Rate > 0 {
		if b.window.add(k, 1, rules, now); b.window.reachesRate(rules, now) {
			b.open("too many calls fail", now.Add(rules.Open))
		}
	}
}

// offlineCalls are what a circuit has seen of its dependency while it was offline.
type offlineCalls struct {
	// When the last successful probe began, and when the last failure ended. 0: there was none.
	probeAt, failureAt base.Instant
	// The successes from the first such probe on, or since a later failure.
	successes int32
	// The generation of the view that has made its report due, or 0.
	generation int64
}

func (r *offlineCalls) isEmpty() bool { return r.probeAt == 0 && r.failureAt == 0 }

// noteOfflineCall notes the end of a call. It must run before that end changes the offline breaker.
func (g *Gate) noteOfflineCall(t *Ticket, o *outcome.Outcome) {
	isProbe := o.Kind == outcome.Succeeded && !o.WasSlow && g.breaker.owns(t.grant) && !g.isOldProbe(t.grant)
	if r := &g.offlineCalls; o.Kind == outcome.Succeeded && !o.WasSlow && r.probeAt != 0 && r.generation == 0 && r.successes < math.MaxInt32 {
		r.successes++
	}
	if g.env.Alone.Load() || !(isProbe || (o.Kind == outcome.Failed && !g.view.ignores(o.Class) && !g.isExemptClientError(o))) {
		return
	}
	now := base.Now()
	isOffline := (now >= min(g.offlineAt, g.unansweredAt) || g.view.missing()) && !g.suspended && now >= g.view.modeUntil
	if isProbe && isOffline {
		g.offlineCalls.probeAt, g.offlineCalls.successes = t.AdmittedAt, max(g.offlineCalls.successes, 1)
	} else if !isProbe && (isOffline || !g.offlineCalls.isEmpty()) {
		g.offlineCalls.failureAt, g.offlineCalls.successes = now, 0
	}
}

// reportOfflineCalls runs when the cluster decides again. It makes the item due if the view still
// says open or half-open, and otherwise forgets the calls.
func (g *Gate) reportOfflineCalls() {
	if v := &g.view; g.offlineCalls.isEmpty() || v.modeUntil != 0 || (v.admit != base.AdmitNone && v.admit != base.AdmitAsk) {
		g.offlineCalls = offlineCalls{}
	} else if g.offlineCalls.generation == 0 {
		g.offlineCalls.generation = v.generation
		g.flushEarly(Urgent)
	}
}

// take returns the item if it is due, and does so once.
func (r *offlineCalls) take(circuit base.Name, now base.Instant) []TakenItem {
	if r.generation == 0 {
		return nil
	}
	age := func(at base.Instant) *int64 {
		if at == 0 {
			return nil
		}
		ms := now.Since(at).Milliseconds()
		return &ms
	}
	generation, ages := r.generation, base.OfflineAges{ProbeAgeMs: age(r.probeAt), FailureAgeMs: age(r.failureAt), Successes: r.successes}
	*r = offlineCalls{}
	return []TakenItem{{&base.ReportItem{Name: circuit, Generation: &generation, Offline: &ages}, now}}
}

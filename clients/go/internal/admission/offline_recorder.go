package admission

import (
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file counts the outcomes of calls for the offline breaker, which decides while the cluster
// cannot: its probes close or reopen it, and a failure rate can open it. The shadow breaker gets
// every outcome, so that it is up to date when the client goes offline. See "Offline breaker" in
// docs/internals/protocol.md.

// feedShadowBreaker counts a success or a failure. An exempt client error is neither.
func (g *Gate) feedShadowBreaker(k outcome.Kind, isExempt bool, now base.Instant) {
	if k != outcome.Failed {
		g.shadow = shadowBreaker{}
	} else if !isExempt {
		g.shadow.add(1, true, &g.view.offline, now)
	}
}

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

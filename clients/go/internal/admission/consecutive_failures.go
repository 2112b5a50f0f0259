package admission

import (
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file counts the consecutive failures of this process. When they reach the policy's
// threshold, the gate reports them at once and begins a hold: new calls wait for the cluster's
// answer, so that no more of them reach the dependency than with a local breaker. Without the
// cluster, they open the offline breaker instead. See "Hold" in docs/internals/protocol.md.

// A run counts the consecutive failures of one rule. A success ends all runs.
type run struct {
	// Such as "503" or "5xx", or "" for the general rule.
	rule     string
	began    base.Instant
	failures int
	// How many of the failures were not sampled.
	unsampled uint64
}

// limitOf is the length of a run that begins a hold or opens the offline breaker, or 0 for none.
func (g *Gate) limitOf(rule string) int {
	if rule != "" {
		return toInt(g.view.classes[rule].HoldAfter)
	} else if g.breaker != nil {
		return g.view.offline.Failures
	}
	return g.view.holdAfter
}

// countConsecutiveFailure adds a failure of the item i to its run, and acts if that reaches its
// limit.
func (g *Gate) countConsecutiveFailure(i *item, o *outcome.Outcome, sampled bool, now base.Instant) {
	v, b := &g.view, g.breaker
	rule, index := v.ruleOf(o.Class), 0
	for index < len(g.runs) && g.runs[index].rule != rule {
		index++
	}
	if index == len(g.runs) {
		g.runs = append(g.runs, run{rule: rule, began: now})
	}
	r := &g.runs[index]
	if r.failures++; !sampled {
		r.unsampled++
	}
	switch limit := g.limitOf(rule); {
	case limit == 0 || r.failures < limit:
	case b != nil && b.state == base.StateClosed:
		b.open(outcome.PublicReason(o.ReportedReason()), now.Add(v.offline.Open))
	case b == nil && g.holdUntil == base.Never && v.modeUntil == 0:
		// Failures that come this fast are no coincidence, so all of them count as sampled.
		if now.Since(r.began)/time.Duration(limit) <= g.report.Burst.Duration() {
			i.sampled.add(outcome.Failed, r.unsampled)
		}
		g.flushEarly(Urgent)
		if settings := g.env.Settings; settings.OnUnreachable == base.UnreachableAllow {
			g.runs = g.runs[:0]
		} else {
			g.holdUntil, g.holdReason = now.Add(settings.AcquireTimeout), outcome.PublicReason(o.ReportedReason())
			g.shadow.open(&v.offline, now)
		}
	}
}

func (g *Gate) endHold() {
	g.holdUntil, g.holdSent, g.runs = base.Never, false, g.runs[:0]
}

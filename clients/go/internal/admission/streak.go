package admission

import (
	"slices"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file has a fast path for counting calls while some of them fail. The general path of
// Gate.End reads the clock and refreshes the gate, although most outcomes change nothing. So a
// failure begins a streak: the successes and failures after it only add to its item, until one can
// change a decision or has another class.

// A streak reads no clock, so after this many calls, one takes the general path.
const maxStreak = 4096

// A streak needs the gate's lock. settle, record and refresh end it, because they can move its
// item.
type streak struct {
	grant *grant // nil without a streak.
	item  *item
	// The class of the failures, and the name of the policy's rule that counts them.
	class, rule string
	// The consecutive failures that begin a hold or open the breaker, or 0.
	limit int
	// How many more calls the streak may count.
	capacity uint64
}

// beginStreak begins a streak if that is safe. It follows the refresh after a failure in i.
func (g *Gate) beginStreak(granted *grant, i *item, o *outcome.Outcome) {
	// A streak asks for no report, so it may count an awaited success only if the failure has
	// asked.
	waits := g.reportNextSuccess && !g.report.Failures
	if g.steady && !g.isExemptClientError(o) && granted == g.current && !o.WasSlow && !i.complete && !waits && g.view.offline.Rate == 0 {
		rule := g.view.ruleOf(o.Class)
		g.streak, g.quiet = streak{granted, i, o.Class, rule, g.limitOf(rule), min(g.successCapacity, maxStreak)}, nil
	}
}

// extendStreak counts a call and returns true, unless the call needs the general path.
func (g *Gate) extendStreak(granted *grant, o *outcome.Outcome, draw float64) bool {
	s, report := &g.streak, &g.report
	if granted != s.grant || s.capacity == 0 || o.WasSlow || o.Kind > outcome.Failed || draw < g.shareOf(o.Kind) {
		return false
	}
	if o.Kind == outcome.Succeeded {
		g.reportNextSuccess, g.runs, g.shadow = false, g.runs[:0], shadowBreaker{}
	} else if !g.extendStreakRun(o) {
		return false
	}
	s.capacity--
	s.item.count(o, 1, report.Order && s.item != &g.buffer.old)
	if report.Share == nil {
		s.item.sampled.add(o.Kind, 1)
	}
	if g.hasPeriod(granted) {
		g.buffer.period.count(o, 1, report.Order)
	}
	return true
}

// extendStreakRun adds a failure to its run and returns true, unless it needs the general path.
func (g *Gate) extendStreakRun(o *outcome.Outcome) bool {
	s := &g.streak
	if o.RetryAfter > 0 || o.Class != s.class || s.limit == 1 || g.isExemptClientError(o) || !s.item.facts.HasCapacityFor(&o.Failure) {
		return false
	}
	index := slices.IndexFunc(g.runs, func(r run) bool { return r.rule == s.rule })
	if index < 0 {
		index, g.runs = len(g.runs), append(g.runs, run{rule: s.rule, began: base.Now()})
	}
	r := &g.runs[index]
	if r.failures+1 >= s.limit && s.limit != 0 {
		return false
	}
	if r.failures++; g.report.Share != nil {
		r.unsampled++
	} else if g.report.Failures {
		g.reportNextSuccess = true
	}
	// Without the clock, only the next call on the general path can open the shadow breaker.
	g.shadow.attempts, g.shadow.failures = g.shadow.attempts+1, g.shadow.failures+1
	g.keepFailure(s.item, o)
	return true
}

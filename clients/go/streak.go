package brama

import "slices"

// After so many calls of a streak, one takes the general path and looks at the time.
const maxStreak = 4096

// A streak is the fast path after a failure. It takes ordinary calls as long as they change no
// decision and hasten no report. All its failures have one class. Its methods need the gate's lock.
//
// settle, record and refresh end it, so its item stays valid.
type streak struct {
	grant       *grant // nil without a streak.
	item        *item
	class, rule string
	// The consecutive failures that begin a hold or open the breaker, or 0.
	limit int
	room  uint64
}

// beginStreak follows a failure that is counted in i, and the refresh after it.
func (g *gate) beginStreak(granted *grant, i *item, o *outcome) {
	// That failure has asked for a report, unless the node only wants the next success.
	waits := g.reportNextSuccess && !g.report.Failures
	if g.steady && granted == g.current && !o.wasSlow && !i.complete && !waits && g.view.offline.rate == 0 {
		rule := g.view.ruleOf(o.class)
		g.streak, g.quiet = streak{granted, i, o.class, rule, g.limitOf(rule), min(g.room, maxStreak)}, nil
	}
}

// extendStreak counts a call, unless that needs the general path.
func (g *gate) extendStreak(granted *grant, o *outcome, draw float64) bool {
	s, report := &g.streak, &g.report
	if granted != s.grant || s.room == 0 || o.wasSlow || o.kind > failed || draw < g.shareOf(o.kind) {
		return false
	}
	if o.kind == succeeded {
		g.reportNextSuccess, g.runs, g.own = false, g.runs[:0], ownBreaker{}
	} else if !g.extendStreakRun(o) {
		return false
	}
	s.room--
	s.item.count(o, 1, report.Order && s.item != &g.outcomes.old)
	if report.Share == nil {
		s.item.sampled.add(o.kind, 1)
	}
	if g.hasPeriod(granted) {
		g.outcomes.period.count(o, 1, report.Order)
	}
	return true
}

func (g *gate) extendStreakRun(o *outcome) bool {
	s := &g.streak
	if o.retryAfter > 0 || o.class != s.class || s.limit == 1 || !s.item.facts.hasRoomFor(&o.failure) {
		return false
	}
	index := slices.IndexFunc(g.runs, func(r run) bool { return r.rule == s.rule })
	if index < 0 {
		index, g.runs = len(g.runs), append(g.runs, run{rule: s.rule, began: clock()})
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
	// Without the time, only the next call on the general path can open it.
	g.own.attempts, g.own.failures = g.own.attempts+1, g.own.failures+1
	g.keepFailure(s.item, o)
	return true
}

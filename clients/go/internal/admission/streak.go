package admission

import (
	"slices"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file has a fast path for counting calls while some of them fail.
//
// Gate.End counts the end of each call. Its general path reads the clock and recomputes the gate's
// state for each call. Most outcomes change nothing, so that work is wasted. For example, 5
// failures in a row open the circuit, and every third call fails, so the circuit stays closed. The
// first failure takes the general path, asks for a report, and begins a *streak*: a series of
// calls, successes as well as failures, that only add to the counts of that failure's item. A fifth
// failure in a row, or a failure of another class, takes the general path again.
//
// Terms:
//   - item: one entry of a report. It has the added-up outcomes of some calls of one circuit.
//   - class: the kind of a failure, such as "timeout" or "503". A policy can have a rule for each
//     class.
//   - run: the failures in a row of this process.
//   - hold: a short wait of all new calls. It begins when the failures of this process are enough
//     to open the circuit, and ends when the cluster has answered their report.
//   - grant: the record of an admission. It says in which state of the circuit a call was admitted,
//     and whether the call is a probe.
//   - sampled call: in a large fleet, a client picks a random share of its calls, and reports those
//     at once. Only these sampled calls count for failures in a row.
//   - own breaker: a model of the breaker that this process would have without Brama. It rejects no
//     call. The client uses it to choose when to test the dependency without the cluster.
//   - gate: the object that has all that this process knows about one circuit. It admits or rejects
//     the calls of that circuit.
//   - view: what a node of the cluster tells this client about a circuit: whether to admit calls,
//     and when to report them.

// A streak reads no clock. So after this many calls, one takes the general path, which notices what
// the passing of time has changed.
const maxStreak = 4096

// A streak is the fast path after a failure. It counts calls as long as they change no decision and
// need no report before the one that is planned. All its failures have one class. Its methods need
// the gate's lock.
//
// The gate's methods settle, record and refresh end the streak. They can move items, so the pointer
// item would not stay valid.
type streak struct {
	grant *grant // nil without a streak.
	item  *item
	// The class of the failures, and the name of the policy's rule that counts them.
	class, rule string
	// The consecutive failures that begin a hold or open the breaker, or 0.
	limit int
	// How many more calls the streak may count.
	room uint64
}

// beginStreak begins a streak if that is safe. It runs after a failure is counted in i, and after
// the refresh that follows.
func (g *Gate) beginStreak(granted *grant, i *item, o *outcome.Outcome) {
	// The node can ask for a report of the next success. A streak asks for no report, so it may
	// count that success only if the failure has asked for a report already.
	waits := g.reportNextSuccess && !g.report.Failures
	if g.steady && granted == g.current && !o.WasSlow && !i.complete && !waits && g.view.offline.Rate == 0 {
		rule := g.view.ruleOf(o.Class)
		g.streak, g.quiet = streak{granted, i, o.Class, rule, g.limitOf(rule), min(g.room, maxStreak)}, nil
	}
}

// extendStreak counts a call and returns true, unless the call needs the general path. draw is the
// random number that decides whether the call is sampled.
func (g *Gate) extendStreak(granted *grant, o *outcome.Outcome, draw float64) bool {
	s, report := &g.streak, &g.report
	if granted != s.grant || s.room == 0 || o.WasSlow || o.Kind > outcome.Failed || draw < g.shareOf(o.Kind) {
		return false
	}
	if o.Kind == outcome.Succeeded {
		g.reportNextSuccess, g.runs, g.own = false, g.runs[:0], ownBreaker{}
	} else if !g.extendStreakRun(o) {
		return false
	}
	s.room--
	s.item.count(o, 1, report.Order && s.item != &g.outcomes.old)
	if report.Share == nil {
		s.item.sampled.add(o.Kind, 1)
	}
	if g.hasPeriod(granted) {
		g.outcomes.period.count(o, 1, report.Order)
	}
	return true
}

// extendStreakRun adds a failure to its run and returns true, unless it needs the general path.
func (g *Gate) extendStreakRun(o *outcome.Outcome) bool {
	s := &g.streak
	if o.RetryAfter > 0 || o.Class != s.class || s.limit == 1 || !s.item.facts.HasRoomFor(&o.Failure) {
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
	// This path does not read the clock, so only the next call on the general path can open the own
	// breaker.
	g.own.attempts, g.own.failures = g.own.attempts+1, g.own.failures+1
	g.keepFailure(s.item, o)
	return true
}

package admission

import (
	"math/rand/v2"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file counts the end of each call, and decides when the cluster must learn of it.
//
// One request for each call would overload the cluster, but a failure must reach it quickly. So
// most outcomes wait for the *regular report*, about once a second. An outcome that can change a
// decision causes an *early report* at once. The node says which outcomes these are. For example,
// 500 successes in a second cause one report, and a failure after them can cause another at once.
//
// The cluster counts failures in a row in the order in which they arrive. In a large fleet,
// unrelated failures would seem to come in a row, because the successes between them arrive later.
// So there the node asks the client to *sample* a random share of its calls, such as 1 %, both
// successes and failures. Sampled calls are reported early, and only sampled calls count for
// failures in a row.
//
// End counts a call on one of three paths. The first two are *fast paths*:
//   - A plain success of a healthy circuit only raises a counter.
//   - After a failure, outcomes that change no decision are added directly to the item of that
//     failure. Such a series of outcomes is a *streak*.
//   - All others take the general path, which ends in record.
//
// Terms:
//   - view: what a node of the cluster tells this client about a circuit: whether to admit calls,
//     and when to report them.
//   - item: one entry of a report. It has the added-up outcomes of some calls of one circuit.
//   - generation: a number that the cluster raises when a circuit changes its state, and when an
//     adaptive circuit begins to reject nearly all calls. A call belongs to the generation in which
//     it was admitted.
//   - totals: the circuit's statistics. An outcome that is reported with generation 0 counts only
//     there, and cannot change the circuit's state.
//   - epoch: a counter of this client for one circuit. It rises when the calls so far become out of
//     date, as after a recovery. Calls of an earlier epoch cannot change the circuit's state.
//   - grant: the record of an admission. It says in which state of the circuit a call was admitted,
//     and whether the call is a probe.
//   - probe: a real call that tests whether the dependency is back, while the circuit is half-open.
//   - permit: the cluster's permission for one call to test the dependency of a half-open circuit.
//   - slow call: a call that runs for longer than the policy's slow_call_duration.
//   - stall: a time in which this process did not run, as in a long garbage collection.
//   - class: the kind of a failure, such as "timeout" or "503".
//   - offline breaker: an ordinary breaker in this process. It decides while the cluster cannot,
//     and while the cluster has suspended this client because only its calls fail.
//   - gate: the object that has all that this process knows about one circuit. It admits or rejects
//     the calls of that circuit.
//   - ticket: what the client remembers about one call, from its admission to its end.
//
// See "When to report" in docs/internals/protocol.md.

// When the calls of this process reach the policy's failure rate, the gate asks for a report. This
// is the least time between two such reports.
const rateReportGap = 100 * time.Millisecond

// End counts the end of a call, and returns the outcome that was counted. That can differ from o. A
// failure is ignored if the policy ignores its class. A timeout is ignored if the wait for
// admission or a stall has used up much of the call's time.
func (g *Gate) End(t *Ticket, o outcome.Outcome) outcome.Kind {
	var now base.Instant
	var stalled time.Duration
	if t.timer.serial != 0 || o.Class == outcome.ClassTimeout {
		now = base.Now()
		stalled = g.env.Stalls.Before(now)
	}
	if o.Class == outcome.ClassTimeout && t.hasLostTime(now, stalled) {
		o = outcome.Outcome{Kind: outcome.Ignored, Cancelled: o.Cancelled}
	} else if o.Kind == outcome.Failed && g.load.isCounted() {
		o.AddDuration(t.AdmittedAt)
	}
	if t.probing.Load() {
		t.probing.Store(false)
	}
	if t.outer != nil {
		t.outer.progress.Store(outerEnded)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if o.Kind == outcome.Succeeded {
		g.allSuccesses.Add(1)
	}
	if t.cohort != nil {
		g.load.end(t, &o)
	}
	becomesSlow := false
	if t.timer.serial != 0 {
		slowAt, running := g.timed.stop(t.timer)
		becomesSlow = running && now.Add(-stalled) >= slowAt
		o.WasSlow = becomesSlow || !running
	}
	if t.period != nil {
		g.endProbe(t.grant, &o)
	}
	if o.TypeClass != "" {
		if _, hasRule := g.view.classes[o.TypeClass]; hasRule && !g.view.ignores(o.Class) {
			o.Class = o.TypeClass
		}
	}
	if t.slotOwner != nil && o.Kind == outcome.Failed && !g.view.ignores(o.Class) {
		t.slotOwner.progress.Add(1)
	}
	if g.breaker != nil || g.offlineCalls.generation != 0 {
		g.noteOfflineCall(t, &o)
	}
	draw := 0.0
	if g.share > 0 {
		draw = rand.Float64()
	}
	if t.grant == g.quiet && o.Kind == outcome.Succeeded && !o.WasSlow && draw >= g.share && g.successes < g.room {
		if g.successes++; g.successes == 1 {
			g.successesSince = base.Now()
		}
		return outcome.Succeeded
	}
	if g.extendStreak(t.grant, &o, draw) {
		return o.Kind
	}

	var counted *item
	now = base.Now()
	g.settle(now)
	g.refreshBreaker(now)
	if becomesSlow {
		g.countSlow(t.grant, now)
	}
	switch {
	case o.Kind == outcome.Ignored || g.isOldProbe(t.grant) || (o.Kind == outcome.Failed && g.view.ignores(o.Class)):
		if b := g.breaker; b != nil && b.probe == t.grant {
			b.probe = nil
		}
		if o.Kind = outcome.Ignored; !o.WasSlow {
			g.record(t.grant, &outcome.Outcome{Kind: outcome.Ignored}, 1, now)
		}
	case !o.WasSlow || t.permit == "":
		counted = g.countResult(t.grant, &o, draw, now)
	}
	if g.refresh(now); o.Kind == outcome.Failed && counted != nil {
		g.beginStreak(t.grant, counted, &o)
	}
	return o.Kind
}

// shareOf is the probability that a call with this outcome is sampled, if the node asks for
// sampling.
func (g *Gate) shareOf(k outcome.Kind) float64 {
	if k == outcome.Failed && g.report.FailureFactor > 1 {
		return g.share * g.report.FailureFactor
	}
	return g.share
}

// countResult counts a success or a failure. The call is sampled if draw, a random number from 0 to
// 1, is below the result of shareOf. countResult returns the call's item. It returns nil for a
// probe, and for a call of an earlier generation or epoch.
func (g *Gate) countResult(granted *grant, o *outcome.Outcome, draw float64, now base.Instant) *item {
	report, isFailure := &g.report, o.Kind == outcome.Failed
	sampled := report.Share == nil || draw < g.shareOf(o.Kind) || granted.permit != ""
	i := g.record(granted, o, 1, now)
	if sampled {
		i.sampled.add(o.Kind, 1)
	}
	if o.RetryAfter > 0 && report.RetryAfter {
		i.complete = true
		g.hurry(Urgent)
	}
	if isFailure {
		g.own.add(1, true, &g.view.offline, now)
	} else {
		g.own = ownBreaker{}
	}
	b := g.breaker
	// The offline breaker admits another probe if the first has run for 30 s. The success of the
	// first probe still counts after that, but its failure does not.
	if b.owns(granted) && (b.probe == granted || !isFailure) {
		g.endLocalProbe(o, now)
		return nil
	}
	if !g.isOrdinary(granted) {
		return nil
	}
	if (isFailure && report.Failures) || (!isFailure && g.reportNextSuccess) {
		g.hurry(Urgent)
	} else if sampled && report.Share != nil {
		g.hurry(Early)
	}
	if isFailure {
		g.reportNextSuccess = g.reportNextSuccess || (report.Failures && report.Share == nil)
		g.extendRun(i, o, sampled, now)
	} else {
		g.reportNextSuccess, g.runs = false, g.runs[:0]
	}
	rules := &g.view.offline
	if b != nil && b.state == base.StateClosed && rules.Rate > 0 {
		if b.window.add(o.Kind, 1, rules, now); b.window.reachesRate(rules, now) {
			b.open("too many calls fail", now.Add(rules.Open))
		}
	}
	// If rateReportAt is in the future, a report is planned already.
	if g.watchesRate() && now >= g.rateReportAt && g.recent.reachesRate(rules, now) {
		g.rateReportAt = max(now, g.rateReportAt.Add(rateReportGap))
		g.env.Reporter.ReportRateAt(g, g.rateReportAt)
	}
	return i
}

// hurry asks for a report before the regular one. It asks only once for each urgency, until the
// outcomes are taken.
func (g *Gate) hurry(why Urgency) {
	if g.hurried&why == 0 {
		g.hurried |= why
		g.env.Reporter.Hurry(g, why)
	}
}

func (g *Gate) watchesRate() bool { return g.report.Rates && g.view.offline.Rate > 0 }

// isFailing reports whether the recent calls of this process reach the failure rate. The policy
// also needs a minimum number of calls. So even a success can then open the circuit, if it is the
// call that reaches that minimum.
func (g *Gate) isFailing(now base.Instant) (failing bool) {
	if g.watchesRate() {
		failing, _ = g.recent.evaluate(&g.view.offline, now)
	}
	return failing
}

// isOrdinary reports whether the call belongs to the current generation and epoch, and has no
// permit. Only such calls count for failures in a row and for rates.
func (g *Gate) isOrdinary(granted *grant) bool {
	return granted.epoch == g.current.epoch && granted.permit == "" &&
		(granted.generation == g.current.generation || granted.generation == noGeneration)
}

// isOldProbe reports whether the call is a probe of an earlier epoch. Its outcome is out of date,
// so it is reported as ignored, which gives its permit back.
func (g *Gate) isOldProbe(granted *grant) bool {
	isProbe := granted.permit != "" || g.breaker.owns(granted)
	return isProbe && granted.epoch != g.current.epoch
}

// beginEpoch makes all calls so far count in the totals only, also those that still run. Their
// failures say nothing about the present: the dependency has recovered, or the cluster was
// replaced.
func (g *Gate) beginEpoch(now base.Instant) {
	g.settleSuccesses()
	g.current = &grant{generation: g.current.generation, epoch: g.current.epoch + 1}
	g.recoveredAt, g.runs, g.recent = now, g.runs[:0], window{}
	g.outcomes.expire(base.Never)
}

// record adds outcomes to their item, and returns it.
func (g *Gate) record(granted *grant, o *outcome.Outcome, count uint64, now base.Instant) *item {
	w := &g.outcomes
	g.streak.grant = nil
	if g.isOldProbe(granted) {
		granted, o = &grant{generation: granted.generation, epoch: g.current.epoch, permit: granted.permit}, &outcome.Outcome{Kind: outcome.Ignored}
	}
	// A late call is one of an earlier generation. Each switch between late and current calls would
	// begin a new item, and the number of items is limited. So late calls share the item w.old,
	// which counts only in the totals.
	late := granted.generation != noGeneration && granted.generation < max(g.current.generation, 1)
	i, rule := &w.old, g.view.ruleOf(o.Class)
	if !g.env.Alone.Load() && granted.epoch == g.current.epoch && (!late || granted.permit != "" || o.RetryAfter > 0) {
		w.makeRoomFor(&o.Failure)
		i = w.itemFor(granted, o.Kind, rule, now)
	}
	i.count(o, count, g.report.Order && i != &w.old)
	if o.Kind == outcome.Failed {
		i.rule = rule
		g.keepFailure(i, o)
	}
	if granted.permit != "" {
		g.hurry(Urgent)
	} else if g.hasPeriod(granted) && g.isOrdinary(granted) {
		if w.period.began == 0 {
			w.period.began = now
		}
		w.period.count(o, count, g.report.Order)
		if o.Kind <= outcome.Failed && g.watchesRate() {
			g.recent.add(o.Kind, count, &g.view.offline, now)
		}
		if limit := g.report.EveryCalls; limit > 0 && w.period.calls.Calls() >= limit {
			g.hurry(Regular)
		}
	}
	return i
}

// keepFailure stores the text of a failure in its item, and its facts: what the client has read
// from the error, such as a status. A client without a cluster keeps no text, because no report
// would ever take it away.
func (g *Gate) keepFailure(i *item, o *outcome.Outcome) {
	if !g.env.Settings.Standalone {
		i.lastFailure = o.Failure
	}
	if w := &g.outcomes; o.Facts != nil && (i == &w.old || len(w.items) <= maxItemsWithFacts) {
		i.facts.Add(&o.Failure, o.DurationMs)
	}
}

// hasPeriod reports whether the call also counts among the calls since the last regular report,
// which the cluster needs for rates.
func (g *Gate) hasPeriod(granted *grant) bool {
	return granted.generation > 0 && (g.report.Rates || g.report.EveryCalls > 0)
}

// settle brings the outcomes up to date. It moves the counts of the fast paths into items, reacts
// to a long stall of the process, and lets items that are older than maxAge count only in the
// totals. It must precede each use of the outcomes, and each change of the current grant.
func (g *Gate) settle(now base.Instant) {
	g.streak.grant = nil
	g.settleSuccesses()
	if g.rejections.Load() > 0 {
		g.outcomes.old.calls.add(outcome.Rejected, g.rejections.Swap(0))
	}
	if p := g.env.Stalls.PauseBefore(now); p != g.settledPause {
		// The process has stood still for 3 s or more. The calls that were running meanwhile count
		// only in the totals. Those that had ended before stay as they are.
		g.settledPause, g.current = p, &grant{generation: g.current.generation, epoch: g.current.epoch + 1}
		if !g.env.Alone.Load() {
			g.staleUntil = now.Add(g.env.Settings.AcquireTimeout)
			g.endHold()
		}
		g.refresh(now)
	}
	g.outcomes.expire(g.oldBefore(now))
}

// settleSuccesses moves the successes of the fast path into their item.
func (g *Gate) settleSuccesses() {
	if count := g.successes; count > 0 {
		g.successes, g.own = 0, ownBreaker{}
		if i := g.record(g.current, &outcome.Outcome{Kind: outcome.Succeeded}, count, g.successesSince); g.report.Share == nil {
			i.sampled.add(outcome.Succeeded, count)
		}
	}
}

// maxAge is the time after which an outcome must not open the circuit.
func (g *Gate) maxAge() time.Duration {
	return max(g.view.offline.Window, 2*g.report.Limit(g.env.Cluster.ReportInterval()))
}

// oldBefore is the time before which outcomes count in the totals only.
func (g *Gate) oldBefore(now base.Instant) base.Instant {
	return max(g.recoveredAt, now.Add(-g.maxAge()))
}

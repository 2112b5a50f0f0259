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
//   - gate: the object that has all that this process knows about one circuit. It admits or rejects
//     the calls of that circuit.
//
// See "When to report" in docs/internals/protocol.md.

// When the calls of this process reach the policy's failure rate, the gate asks for a report. This
// is the least time between two such reports.
const rateReportGap = 100 * time.Millisecond

// End counts the end of a call, and returns the outcome that was counted. The *ticket* t is what
// the client has remembered about the call since its admission.
//
// The counted outcome can differ from o. A failure is ignored if the policy ignores its *class*,
// which is its kind, such as "timeout" or "503". A timeout is ignored if the wait for admission or
// a *stall* has used up much of the call's time. A stall is a time in which this process did not
// run, as in a long garbage collection.
func (g *Gate) End(t *Ticket, o outcome.Outcome) outcome.Kind {
	var now base.Instant
	var stalled time.Duration
	// A call is *slow* if it runs for longer than the policy's slow_call_duration. With such a
	// policy, each call has a timer, whose serial is not 0. Only those calls and timeouts need the
	// clock here.
	if t.timer.serial != 0 || o.Class == outcome.ClassTimeout {
		now = base.Now()
		stalled = g.env.Stalls.Before(now)
	}
	if o.Class == outcome.ClassTimeout && t.hasLostTime(now, stalled) {
		o = outcome.Outcome{Kind: outcome.Ignored, Cancelled: o.Cancelled}
	} else if o.Kind == outcome.Failed && g.load.isCounted() {
		// The circuit is adaptive. The cluster wants to know after how long its calls fail.
		o.AddDuration(t.AdmittedAt)
	}
	if t.probing.Load() {
		t.probing.Store(false)
	}
	// Calls that begin inside this call can be admitted as a part of it. That ends now.
	if t.outer != nil {
		t.outer.progress.Store(outerEnded)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if o.Kind == outcome.Succeeded {
		g.allSuccesses.Add(1)
	}
	// An adaptive circuit can limit how many calls run at a time. t.cohort is the counter in which
	// the call was counted as running, and load.end frees its place.
	if t.cohort != nil {
		g.load.end(t, &o)
	}
	// If the timer no longer runs, it has counted the call as slow already. becomesSlow says that
	// the call is slow, but has ended before the timer noticed that.
	becomesSlow := false
	if t.timer.serial != 0 {
		slowAt, running := g.timed.stop(t.timer)
		becomesSlow = running && now.Add(-stalled) >= slowAt
		o.WasSlow = becomesSlow || !running
	}
	// Only a probe has t.period: the probes of its half-open period. endProbe wakes the calls that
	// wait for this probe.
	if t.period != nil {
		g.endProbe(t.grant, &o)
	}
	// TypeClass is the name of the error's type. It becomes the class if the policy has a rule for
	// it.
	if o.TypeClass != "" {
		if _, hasRule := g.view.classes[o.TypeClass]; hasRule && !g.view.ignores(o.Class) {
			o.Class = o.TypeClass
		}
	}
	// t.slotOwner is set if this call ran inside another call, and used that call's place in the
	// limit. progress counts the failures of such inner calls. After a few, they need their own
	// place.
	if t.slotOwner != nil && o.Kind == outcome.Failed && !g.view.ignores(o.Class) {
		t.slotOwner.progress.Add(1)
	}
	// g.breaker is the *offline breaker*, an ordinary breaker in this process. It exists while the
	// cluster cannot decide, and while the cluster has suspended this client because only its calls
	// fail. If the dependency recovers while the client is offline, the cluster must learn of that
	// later. So noteOfflineCall keeps a record, until that record is reported.
	if g.breaker != nil || g.offlineCalls.generation != 0 {
		g.noteOfflineCall(t, &o)
	}
	// g.share is the probability that a success is sampled, or 0 if the node asks for no sampling.
	draw := 0.0
	if g.share > 0 {
		draw = rand.Float64()
	}
	// The first fast path. g.quiet is the current grant while the circuit is healthy, and otherwise
	// nil. g.room is the most successes that may be counted here before a report can be due.
	if t.grant == g.quiet && o.Kind == outcome.Succeeded && !o.WasSlow && draw >= g.share && g.successes < g.room {
		if g.successes++; g.successes == 1 {
			g.successesSince = base.Now()
		}
		return outcome.Succeeded
	}
	// The second fast path.
	if g.extendStreak(t.grant, &o, draw) {
		return o.Kind
	}

	// The general path. refreshBreaker creates or drops the offline breaker if that is due.
	var counted *item
	now = base.Now()
	g.settle(now)
	g.refreshBreaker(now)
	if becomesSlow {
		g.countSlow(t.grant, now)
	}
	switch {
	case o.Kind == outcome.Ignored || g.isOldProbe(t.grant) || (o.Kind == outcome.Failed && g.view.ignores(o.Class)):
		// An ignored probe has shown nothing, so the offline breaker may admit another.
		if b := g.breaker; b != nil && b.probe == t.grant {
			b.probe = nil
		}
		if o.Kind = outcome.Ignored; !o.WasSlow {
			g.record(t.grant, &outcome.Outcome{Kind: outcome.Ignored}, 1, now)
		}
	// This leaves out a slow probe with a permit, which was reported when it became slow.
	case !o.WasSlow || t.permit == "":
		counted = g.countResult(t.grant, &o, draw, now)
	}
	// refresh recomputes the gate's state, and whether the first fast path applies.
	if g.refresh(now); o.Kind == outcome.Failed && counted != nil {
		g.beginStreak(t.grant, counted, &o)
	}
	return o.Kind
}

// shareOf is the probability that a call with this outcome is sampled, if the node asks for
// sampling.
// The node can want failures to be sampled FailureFactor times as often as successes.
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
	// g.report has the node's instructions on what to report. Without its field Share, each call
	// counts as sampled.
	report, isFailure := &g.report, o.Kind == outcome.Failed
	sampled := report.Share == nil || draw < g.shareOf(o.Kind) || granted.permit != ""
	i := g.record(granted, o, 1, now)
	if sampled {
		i.sampled.add(o.Kind, 1)
	}
	// The dependency has asked for a pause, and the node wants to know at once. That failure must
	// be the last outcome of its item, so the item is marked as complete.
	if o.RetryAfter > 0 && report.RetryAfter {
		i.complete = true
		g.hurry(Urgent)
	}
	// g.own models the breaker that this process would have without Brama. It rejects no call, and
	// only tells the offline breaker when to probe again. A success resets it. view.offline has the
	// policy's rules for a breaker in this process.
	if isFailure {
		g.own.add(1, true, &g.view.offline, now)
	} else {
		g.own = ownBreaker{}
	}
	b := g.breaker
	// A probe of the offline breaker closes that breaker, or opens it again. The breaker admits
	// another probe if the first has run for 30 s. The success of the first probe still counts
	// after that, but its failure does not.
	if b.owns(granted) && (b.probe == granted || !isFailure) {
		g.endLocalProbe(o, now)
		return nil
	}
	if !g.isOrdinary(granted) {
		return nil
	}
	// report.Failures asks for each failure at once. Without sampling, the first success after a
	// failure is urgent too, because it ends the cluster's count of failures in a row.
	if (isFailure && report.Failures) || (!isFailure && g.reportNextSuccess) {
		g.hurry(Urgent)
	} else if sampled && report.Share != nil {
		g.hurry(Early)
	}
	if isFailure {
		g.reportNextSuccess = g.reportNextSuccess || (report.Failures && report.Share == nil)
		// g.runs counts the failures in a row of this process. If they are enough to open the
		// circuit, extendRun makes new calls wait for the cluster's answer, or opens the offline
		// breaker.
		g.extendRun(i, o, sampled, now)
	} else {
		g.reportNextSuccess, g.runs = false, g.runs[:0]
	}
	// Two sets of recent calls are checked against the policy's failure rate. b.window opens the
	// offline breaker. g.recent only causes a report, so that the cluster can decide.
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

// hurry asks for a report now. It asks only once for each urgency, until the outcomes are taken.
// The urgencies are:
//   - Early: an early report that a busy node may delay for a moment, as for a sampled call.
//   - Urgent: an early report that the node must not delay, because a decision depends on it.
//   - Regular: the regular report, before its time. The cluster computes rates only from those.
func (g *Gate) hurry(why Urgency) {
	if g.hurried&why == 0 {
		g.hurried |= why
		g.env.Reporter.Hurry(g, why)
	}
}

// watchesRate reports whether the gate compares its own recent calls with the policy's failure
// rate.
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
	// g.current is the grant that a call would get now. A call has noGeneration if it was admitted
	// while the circuit had no view.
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
	// This ends the streak, because its item can move in memory.
	g.streak.grant = nil
	if g.isOldProbe(granted) {
		granted, o = &grant{generation: granted.generation, epoch: g.current.epoch, permit: granted.permit}, &outcome.Outcome{Kind: outcome.Ignored}
	}
	// A late call is one of an earlier generation. Each switch between late and current calls would
	// begin a new item, and the number of items is limited. So late calls share the item w.old,
	// which counts only in the totals.
	late := granted.generation != noGeneration && granted.generation < max(g.current.generation, 1)
	i, rule := &w.old, g.view.ruleOf(o.Class)
	// Alone says that the client has no cluster or is closed. All outcomes then go to w.old. A late
	// call keeps its generation if it has a permit, or if the dependency has asked for a pause.
	if !g.env.Alone.Load() && granted.epoch == g.current.epoch && (!late || granted.permit != "" || o.RetryAfter > 0) {
		// Begin a new item if the last one cannot store the details of this failure.
		w.makeRoomFor(&o.Failure)
		i = w.itemFor(granted, o.Kind, rule, now)
	}
	// report.Order says that the node also wants the order of successes and failures.
	i.count(o, count, g.report.Order && i != &w.old)
	if o.Kind == outcome.Failed {
		// A streak reads no clock, so its first failure gives the time.
		i.rule, g.lastFailedAt = rule, now
		g.keepFailure(i, o)
	}
	if granted.permit != "" {
		g.hurry(Urgent)
	} else if g.hasPeriod(granted) && g.isOrdinary(granted) {
		// w.period adds up the calls since the last regular report, from which the cluster computes
		// rates. It has nothing to do with the half-open period of a probe.
		if w.period.began == 0 {
			w.period.began = now
		}
		w.period.count(o, count, g.report.Order)
		// The kinds up to Failed are success and failure.
		if o.Kind <= outcome.Failed && g.watchesRate() {
			g.recent.add(o.Kind, count, &g.view.offline, now)
		}
		// The node can ask for a regular report after each EveryCalls calls.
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
	g.lastText.Keep(&o.Failure)
	if !g.env.Settings.Standalone {
		i.lastFailure = o.Failure
	}
	// Only the first items get facts, so that all items of a circuit fit into one request.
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
			// The view can be out of date too, so calls wait for a fresh one until staleUntil.
			// endHold forgets the failures in a row, and ends any wait of calls for their report.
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
		// As on the general path, a success resets the model g.own.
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

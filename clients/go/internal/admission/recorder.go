package admission

import (
	"math/rand/v2"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file counts the end of each call, and decides when the cluster must learn of it. See "When
// to report" and "Sampling" in docs/internals/mechanisms.md.
//
// End has two fast paths: a success of a healthy circuit only raises a counter, and a streak adds
// to the item of a failure. All other calls take the general path, which ends in record.

// The least time between two reports that the own rate causes.
const rateReportGap = 100 * time.Millisecond

// End counts the end of a call, and returns the outcome that was counted. That is Ignored if the
// policy ignores the class, or if lost time excuses a timeout.
func (g *Gate) End(t *Ticket, o outcome.Outcome) outcome.Kind {
	var now base.Instant
	var stalled time.Duration
	if o.IsUnrun {
		o = g.reviewUnrun(t, o)
	}
	// Only calls that can become slow and timeouts need the clock here.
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
	g.unanswered.OnEnd(&o, t.AdmittedAt, t.hasDelivered)
	if t.cohort != nil {
		g.load.end(t, &o)
	}
	// A stopped timer has counted the call as slow already. A call can also end before it fires.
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
	// The first fast path.
	if t.grant == g.quiet && o.Kind == outcome.Succeeded && t.ClientError == 0 && !o.WasSlow && draw >= g.share && g.successes < g.successCapacity {
		if g.successes++; g.successes == 1 {
			g.successesSince = base.Now()
		}
		return outcome.Succeeded
	}
	// The second fast path.
	if t.ClientError == 0 && g.extendStreak(t.grant, &o, draw) {
		return o.Kind
	}

	// The general path.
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
		counted = g.countResult(t, &o, draw, now)
	}
	if g.refresh(now); o.Kind == outcome.Failed && counted != nil {
		g.beginStreak(t.grant, counted, &o)
	}
	return o.Kind
}

// shareOf is the probability that a call with this outcome is sampled.
func (g *Gate) shareOf(k outcome.Kind) float64 {
	if k == outcome.Failed && g.report.FailureFactor > 1 {
		return g.share * g.report.FailureFactor
	}
	return g.share
}

// countResult counts a success or a failure. draw, from 0 to 1, decides whether it is sampled. The
// result is its item, or nil for a probe and for a call of an earlier generation or epoch.
func (g *Gate) countResult(t *Ticket, o *outcome.Outcome, draw float64, now base.Instant) *item {
	granted := t.grant
	g.unrunProbes = 0
	report, isFailure := &g.report, o.Kind == outcome.Failed
	sampled := report.Share == nil || draw < g.shareOf(o.Kind) || granted.permit != ""
	i := g.record(granted, o, 1, now)
	if !isFailure && t.ClientError != 0 {
		i.countClientErrors(t.ClientError, 1)
	}
	if sampled {
		i.sampled.add(o.Kind, 1)
	}
	// An item states only the time to retry of its last failure, so nothing may follow this one.
	if o.RetryAfter > 0 && report.RetryAfter {
		i.complete = true
		g.flushEarly(Urgent)
	}
	isExcused := g.spares(o)
	if isFailure && !isExcused {
		g.shadow.add(1, true, &g.view.offline, now)
	} else if !isFailure {
		g.shadow = shadowBreaker{}
	}
	b := g.breaker
	// If another probe has replaced this one, its success still counts, but not its failure.
	if b.owns(granted) && (b.probe == granted || !isFailure || isExcused) {
		g.endLocalProbe(o, isExcused, now)
		return nil
	}
	if !g.isOrdinary(granted) {
		return nil
	}
	// The first success after a failure is urgent too, because it ends the cluster's count.
	if (isFailure && report.Failures) || (!isFailure && g.reportNextSuccess) {
		g.flushEarly(Urgent)
	} else if sampled && report.Share != nil {
		g.flushEarly(Early)
	}
	if isExcused {
		return i
	} else if isFailure {
		g.reportNextSuccess = g.reportNextSuccess || (report.Failures && report.Share == nil)
		g.extendRun(i, o, sampled, now)
	} else {
		g.reportNextSuccess, g.runs = false, g.runs[:0]
	}
	// b.window opens the offline breaker. g.recent only causes a report, so that the cluster
	// decides.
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

// flushEarly asks for a report, once for each urgency until the outcomes are taken.
func (g *Gate) flushEarly(why Urgency) {
	if g.requestedFlushes&why == 0 {
		g.requestedFlushes |= why
		g.env.Reporter.FlushEarly(g, why)
	}
}

func (g *Gate) watchesRate() bool { return g.report.Rates && g.view.offline.Rate > 0 }

// isFailing reports whether the own rate is reached, perhaps with too few calls. Even a success can
// then open the circuit, by completing the minimum.
func (g *Gate) isFailing(now base.Instant) (failing bool) {
	if g.watchesRate() {
		failing, _ = g.recent.evaluate(&g.view.offline, now)
	}
	return failing
}

// isOrdinary reports whether the call counts for runs and rates.
func (g *Gate) isOrdinary(granted *grant) bool {
	return granted.epoch == g.current.epoch && granted.permit == "" &&
		(granted.generation == g.current.generation || granted.generation == noGeneration)
}

// isOldProbe reports whether the call is a probe of an earlier epoch, which counts as ignored.
func (g *Gate) isOldProbe(granted *grant) bool {
	isProbe := granted.permit != "" || g.breaker.owns(granted)
	return isProbe && granted.epoch != g.current.epoch
}

// beginEpoch makes all calls so far count in the totals only, also those that still run.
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
	// Each switch between late and current calls would begin an item, so late ones share w.old.
	late := granted.generation != noGeneration && granted.generation < max(g.current.generation, 1)
	i, rule := &w.old, g.view.ruleOf(o.Class)
	// A late call keeps its generation if it has a permit, or if the dependency has asked for a
	// pause.
	if !g.env.Alone.Load() && granted.epoch == g.current.epoch && (!late || granted.permit != "" || o.RetryAfter > 0) {
		w.ensureCapacityFor(&o.Failure)
		i = w.itemFor(granted, o.Kind, rule, now)
	}
	i.count(o, count, g.report.Order && i != &w.old)
	if o.Kind == outcome.Failed {
		// A streak reads no clock, so its first failure gives the time.
		i.rule, g.lastFailedAt = rule, now
		g.keepFailure(i, o)
	}
	if granted.permit != "" {
		g.flushEarly(Urgent)
	} else if g.hasPeriod(granted) && g.isOrdinary(granted) {
		if w.period.began == 0 {
			w.period.began = now
		}
		// For a rate, a client error is a good call.
		if g.spares(o) {
			o = &outcome.Outcome{Kind: outcome.Succeeded, WasSlow: o.WasSlow}
		}
		w.period.count(o, count, g.report.Order)
		if o.Kind <= outcome.Failed && g.watchesRate() {
			g.recent.add(o.Kind, count, &g.view.offline, now)
		}
		if limit := g.report.EveryCalls; limit > 0 && w.period.calls.Calls() >= limit {
			g.flushEarly(Regular)
		}
	}
	return i
}

// keepFailure stores the text and the facts of a failure. The item of a standalone client gets no
// text, because no report would ever take it away.
func (g *Gate) keepFailure(i *item, o *outcome.Outcome) {
	g.lastText.Keep(&o.Failure)
	if !g.env.Settings.Standalone {
		i.lastFailure = o.Failure
	}
	if w := &g.outcomes; o.Facts != nil && (i == &w.old || len(w.items) <= maxItemsWithFacts) {
		i.facts.Add(&o.Failure, o.DurationMs)
	}
}

// hasPeriod reports whether the call also counts in outcomes.period.
func (g *Gate) hasPeriod(granted *grant) bool {
	return granted.generation > 0 && (g.report.Rates || g.report.EveryCalls > 0)
}

// settle moves the counts of the fast paths into items, handles a pause of the process, and expires
// items. It must precede each use of the outcomes, and each change of the current grant.
func (g *Gate) settle(now base.Instant) {
	g.streak.grant = nil
	g.settleSuccesses()
	if g.rejections.Load() > 0 {
		g.outcomes.old.calls.add(outcome.Rejected, g.rejections.Swap(0))
	}
	if p := g.env.Stalls.PauseBefore(now); p != g.settledPause {
		// The calls that ran during the pause count only in the totals.
		g.settledPause, g.current = p, &grant{generation: g.current.generation, epoch: g.current.epoch + 1}
		if !g.env.Alone.Load() {
			// The view can be out of date too.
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
		g.successes, g.shadow = 0, shadowBreaker{}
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

package brama

import (
	"math/rand/v2"
	"time"
)

// While the calls of this process reach the failure rate, their reports have this gap.
const rateReportGap = 100 * time.Millisecond

// end counts the end of a call, and returns as what.
func (g *gate) end(t *ticket, o outcome) kind {
	var now instant
	var stalled time.Duration
	if t.timer.serial != 0 || o.class == classTimeout {
		now = clock()
		stalled = g.env.Stalls.before(now)
	}
	if o.class == classTimeout && t.hasLostTime(now, stalled) {
		o = outcome{kind: ignored, cancelled: o.cancelled}
	} else if o.kind == failed && g.load.isCounted() {
		o.addDuration(t.admittedAt)
	}
	if t.probing.Load() {
		t.probing.Store(false)
	}
	if t.outer != nil {
		t.outer.progress.Store(outerEnded)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if o.kind == succeeded {
		g.allSuccesses.Add(1)
	}
	if t.cohort != nil {
		g.load.end(t, &o)
	}
	becomesSlow := false
	if t.timer.serial != 0 {
		slowAt, running := g.timed.stop(t.timer)
		becomesSlow = running && now.add(-stalled) >= slowAt
		o.wasSlow = becomesSlow || !running
	}
	if t.period != nil {
		g.endProbe(t.grant, &o)
	}
	if o.typeClass != "" {
		if _, hasRule := g.view.classes[o.typeClass]; hasRule && !g.view.ignores(o.class) {
			o.class = o.typeClass
		}
	}
	if t.slotOwner != nil && o.kind == failed && !g.view.ignores(o.class) {
		t.slotOwner.progress.Add(1)
	}
	if g.breaker != nil || g.offlineCalls.generation != 0 {
		g.noteOfflineCall(t, &o)
	}
	draw := 0.0
	if g.share > 0 {
		draw = rand.Float64()
	}
	if t.grant == g.quiet && o.kind == succeeded && !o.wasSlow && draw >= g.share && g.successes < g.room {
		if g.successes++; g.successes == 1 {
			g.successesSince = clock()
		}
		return succeeded
	}
	if g.extendStreak(t.grant, &o, draw) {
		return o.kind
	}

	var counted *item
	now = clock()
	g.settle(now)
	g.refreshBreaker(now)
	if becomesSlow {
		g.countSlow(t.grant, now)
	}
	switch {
	case o.kind == ignored || g.isOldProbe(t.grant) || (o.kind == failed && g.view.ignores(o.class)):
		if b := g.breaker; b != nil && b.probe == t.grant {
			b.probe = nil
		}
		if o.kind = ignored; !o.wasSlow {
			g.record(t.grant, &outcome{kind: ignored}, 1, now)
		}
	case !o.wasSlow || t.permit == "":
		counted = g.countResult(t.grant, &o, draw, now)
	}
	if g.refresh(now); o.kind == failed && counted != nil {
		g.beginStreak(t.grant, counted, &o)
	}
	return o.kind
}

// shareOf is the probability that a call which ends so is picked, if the node asks for a share.
func (g *gate) shareOf(k kind) float64 {
	if k == failed && g.report.FailureFactor > 1 {
		return g.share * g.report.FailureFactor
	}
	return g.share
}

// countResult counts a success or a failure, which is picked if the random draw is below its share.
// It returns the item of an ordinary call.
func (g *gate) countResult(granted *grant, o *outcome, draw float64, now instant) *item {
	report, isFailure := &g.report, o.kind == failed
	sampled := report.Share == nil || draw < g.shareOf(o.kind) || granted.permit != ""
	i := g.record(granted, o, 1, now)
	if sampled {
		i.sampled.add(o.kind, 1)
	}
	if o.retryAfter > 0 && report.RetryAfter {
		i.complete = true
		g.hurry(urgent)
	}
	if isFailure {
		g.own.add(1, true, &g.view.offline, now)
	} else {
		g.own = ownBreaker{}
	}
	b := g.breaker
	// The success of a probe counts also after it has lost its place.
	if b.owns(granted) && (b.probe == granted || !isFailure) {
		g.endLocalProbe(o, now)
		return nil
	}
	if !g.isOrdinary(granted) {
		return nil
	}
	if (isFailure && report.Failures) || (!isFailure && g.reportNextSuccess) {
		g.hurry(urgent)
	} else if sampled && report.Share != nil {
		g.hurry(early)
	}
	if isFailure {
		g.reportNextSuccess = g.reportNextSuccess || (report.Failures && report.Share == nil)
		g.extendRun(i, o, sampled, now)
	} else {
		g.reportNextSuccess, g.runs = false, g.runs[:0]
	}
	rules := &g.view.offline
	if b != nil && b.state == stateClosed && rules.rate > 0 {
		if b.window.add(o.kind, 1, rules, now); b.window.reachesRate(rules, now) {
			b.open("too many calls fail", now.add(rules.open))
		}
	}
	// With a later rateReportAt, a report is planned already.
	if g.watchesRate() && now >= g.rateReportAt && g.recent.reachesRate(rules, now) {
		g.rateReportAt = max(now, g.rateReportAt.add(rateReportGap))
		g.env.Reporter.ReportRateAt(g, g.rateReportAt)
	}
	return i
}

// hurry tells the reporter of each urgency once between two reports.
func (g *gate) hurry(why urgency) {
	if g.hurried&why == 0 {
		g.hurried |= why
		g.env.Reporter.Hurry(g, why)
	}
}

func (g *gate) watchesRate() bool { return g.report.Rates && g.view.offline.rate > 0 }

// isFailing reports whether a success can be the call that the rate of this process still needs.
func (g *gate) isFailing(now instant) (failing bool) {
	if g.watchesRate() {
		failing, _ = g.recent.evaluate(&g.view.offline, now)
	}
	return failing
}

// isOrdinary reports whether the call counts for the rules of the current generation.
func (g *gate) isOrdinary(granted *grant) bool {
	return granted.epoch == g.current.epoch && granted.permit == "" &&
		(granted.generation == g.current.generation || granted.generation == noGeneration)
}

// isOldProbe reports whether the call must only return its permit.
func (g *gate) isOldProbe(granted *grant) bool {
	isProbe := granted.permit != "" || g.breaker.owns(granted)
	return isProbe && granted.epoch != g.current.epoch
}

// beginEpoch makes all calls so far count in the totals only, also those that still run. Their
// failures say nothing about the present: the dependency has recovered, or the cluster was
// replaced.
func (g *gate) beginEpoch(now instant) {
	g.settleSuccesses()
	g.current = &grant{generation: g.current.generation, epoch: g.current.epoch + 1}
	g.recoveredAt, g.runs, g.recent = now, g.runs[:0], window{}
	g.outcomes.expire(never)
}

// record adds outcomes to their item, and returns it.
func (g *gate) record(granted *grant, o *outcome, count uint64, now instant) *item {
	w := &g.outcomes
	g.streak.grant = nil
	if g.isOldProbe(granted) {
		granted, o = &grant{generation: granted.generation, epoch: g.current.epoch, permit: granted.permit}, &outcome{kind: ignored}
	}
	// Late calls between current ones would use up the items.
	late := granted.generation != noGeneration && granted.generation < max(g.current.generation, 1)
	i, rule := &w.old, g.view.ruleOf(o.class)
	if !g.env.Cluster.IsAlone() && granted.epoch == g.current.epoch && (!late || granted.permit != "" || o.retryAfter > 0) {
		w.makeRoomFor(&o.failure)
		i = w.itemFor(granted, o.kind, rule, now)
	}
	i.count(o, count, g.report.Order && i != &w.old)
	if o.kind == failed {
		i.rule = rule
		g.keepFailure(i, o)
	}
	if granted.permit != "" {
		g.hurry(urgent)
	} else if g.hasPeriod(granted) && g.isOrdinary(granted) {
		if w.period.began == 0 {
			w.period.began = now
		}
		w.period.count(o, count, g.report.Order)
		if o.kind <= failed && g.watchesRate() {
			g.recent.add(o.kind, count, &g.view.offline, now)
		}
		if limit := g.report.EveryCalls; limit > 0 && w.period.calls.calls() >= limit {
			g.hurry(regular)
		}
	}
	return i
}

// keepFailure needs a cluster. Without one, no report would ever take the text away.
func (g *gate) keepFailure(i *item, o *outcome) {
	if !g.env.Settings.Standalone {
		i.lastFailure = o.failure
	}
	if w := &g.outcomes; o.facts != nil && i != &w.old && len(w.items) <= maxItemsWithFacts {
		i.facts.add(&o.failure, o.durationMs)
	}
}

func (g *gate) hasPeriod(granted *grant) bool {
	return granted.generation > 0 && (g.report.Rates || g.report.EveryCalls > 0)
}

// settle must precede each use of the outcomes, and each change of the current grant.
func (g *gate) settle(now instant) {
	g.streak.grant = nil
	g.settleSuccesses()
	if g.rejections.Load() > 0 {
		g.outcomes.old.calls.add(rejected, g.rejections.Swap(0))
	}
	if p := g.env.Stalls.pauseBefore(now); p != g.settledPause {
		// The calls that run now count in the totals only. Those that have ended stay as they are.
		g.settledPause, g.current = p, &grant{generation: g.current.generation, epoch: g.current.epoch + 1}
		if !g.env.Cluster.IsAlone() {
			g.staleUntil = now.add(g.env.Settings.AcquireTimeout)
			g.endHold()
		}
		g.refresh(now)
	}
	g.outcomes.expire(g.oldBefore(now))
}

func (g *gate) settleSuccesses() {
	if count := g.successes; count > 0 {
		g.successes, g.own = 0, ownBreaker{}
		if i := g.record(g.current, &outcome{kind: succeeded}, count, g.successesSince); g.report.Share == nil {
			i.sampled.add(succeeded, count)
		}
	}
}

// maxAge is the time after which an outcome must not open the circuit.
func (g *gate) maxAge() time.Duration {
	return max(g.view.offline.window, 2*g.report.limit(g.env.Cluster.ReportInterval()))
}

func (g *gate) oldBefore(now instant) instant { return max(g.recoveredAt, now.add(-g.maxAge())) }

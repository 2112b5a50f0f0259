package brama

import (
	"math/rand/v2"
	"time"
)

// While the calls of this process reach the failure rate, their reports have this gap.
const rateReportGap = 100 * time.Millisecond

// A run is the consecutive failures of this process for one count of the hold.
type run struct {
	rule      string // A class or range with a rule, or "" for all other failures.
	began     instant
	failures  int
	unsampled uint64
}

// end counts the end of a call, and returns as what.
func (g *gate) end(t *ticket, o outcome) kind {
	var now instant
	var stalled time.Duration
	if t.timer.serial != 0 || o.class == classTimeout {
		now = clock()
		stalled = g.client.stalls.before(now)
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

// stopTiming makes sure that a call which is not slow yet does not become so.
func (g *gate) stopTiming(t *ticket) {
	if t.timer.serial == 0 {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	now := clock()
	if call := &g.timed.entries[t.timer.index]; call.serial == t.timer.serial && now.add(-g.client.stalls.before(now)) < call.slowAt {
		call.slowAt = never
	}
}

// countSlowCalls counts the running calls that have passed their limit.
func (g *gate) countSlowCalls() {
	g.mu.Lock()
	defer g.mu.Unlock()
	now, next := clock(), never
	g.settle(now)
	stalled := g.client.stalls.before(now)
	for index, call := range g.timed.entries {
		if slowAt := call.slowAt.add(stalled); call.serial != 0 && slowAt <= now {
			g.timed.stop(timerID{index, call.serial})
			g.countSlow(call.grant, now)
		} else if call.serial != 0 {
			next = min(next, slowAt)
		}
	}
	if g.timed.checkAt = 0; next != never {
		// Thousands of calls that hang must not cause a pass each.
		g.checkSlowCallsAt(max(next, now.add(time.Millisecond)))
	}
	g.refresh(now)
}

func (g *gate) checkSlowCallsAt(at instant) {
	if g.timed.checkAt == 0 || at < g.timed.checkAt {
		g.timed.checkAt = at
		g.client.timekeeper.checkAt(g, at)
	}
}

func (g *gate) countSlow(granted *grant, now instant) {
	g.record(granted, &outcome{kind: slow}, 1, now)
	if g.report.SlowCalls {
		g.hurry(urgent)
	}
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
	report, reporter, isFailure := &g.report, g.client.reporter, o.kind == failed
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
	if b != nil && b.state == StateClosed && rules.rate > 0 {
		if b.window.add(o.kind, 1, rules, now); b.window.reachesRate(rules, now) {
			b.open("too many calls fail", now.add(rules.open))
		}
	}
	// With a later rateReportAt, a report is planned already.
	if g.watchesRate() && now >= g.rateReportAt && g.recent.reachesRate(rules, now) {
		g.rateReportAt = max(now, g.rateReportAt.add(rateReportGap))
		reporter.reportRateAt(g, g.rateReportAt)
	}
	return i
}

// hurry tells the reporter of each urgency once between two reports.
func (g *gate) hurry(why urgency) {
	if g.hurried&why == 0 {
		g.hurried |= why
		g.client.reporter.hurry(g, why)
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

// limitOf is the consecutive failures that begin a hold or open the breaker, or 0.
func (g *gate) limitOf(rule string) int {
	if rule != "" {
		return toInt(g.view.classes[rule].HoldAfter)
	} else if g.breaker != nil {
		return g.view.offline.failures
	}
	return g.view.holdAfter
}

func (g *gate) extendRun(i *item, o *outcome, sampled bool, now instant) {
	v, b := &g.view, g.breaker
	rule, index := v.ruleOf(o.class), 0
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
	case b != nil && b.state == StateClosed:
		b.open(publicReason(o.text()), now.add(v.offline.open))
	case b == nil && g.holdUntil == never && v.modeUntil == 0:
		if now.since(r.began)/time.Duration(limit) <= g.report.Burst.duration() {
			i.sampled.add(failed, r.unsampled)
		}
		g.hurry(urgent)
		if config := &g.client.config; config.OnUnreachable == UnreachableAllow {
			g.runs = g.runs[:0]
		} else {
			g.holdUntil, g.holdReason = now.add(config.AcquireTimeout), publicReason(o.text())
			g.own.open(&v.offline, now)
		}
	}
}

func (g *gate) endHold() {
	g.holdUntil, g.holdSent, g.runs = never, false, g.runs[:0]
}

func (g *gate) endLocalProbe(o *outcome, now instant) {
	if o.kind == failed {
		until := now.add(g.view.offline.open)
		if g.breaker.inherited {
			until = g.own.retryAt(&g.view.offline, now)
		}
		g.breaker.open(publicReason(o.text()), until)
		return
	}
	g.breaker.close()
	g.suspended = false
	g.beginEpoch(now)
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
	if !g.client.alone.Load() && granted.epoch == g.current.epoch && (!late || granted.permit != "" || o.retryAfter > 0) {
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
	if !g.client.config.Standalone {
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
	if p := g.client.stalls.pauseBefore(now); p != g.settledPause {
		// The calls that run now count in the totals only. Those that have ended stay as they are.
		g.settledPause, g.current = p, &grant{generation: g.current.generation, epoch: g.current.epoch + 1}
		if !g.client.alone.Load() {
			g.staleUntil = now.add(g.client.config.AcquireTimeout)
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
	return max(g.view.offline.window, 2*g.report.limit(g.client.reportInterval()))
}

func (g *gate) oldBefore(now instant) instant { return max(g.recoveredAt, now.add(-g.maxAge())) }

package admission

import (
	"math/rand/v2"
	"slices"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file takes the outcome of each finished call, and routes it to the parts that need it:
// sampler.go chooses whether it is reported at once, report_buffer.go keeps it for its report, and
// consecutive_failures.go, rate_alarm.go and offline_recorder.go act on the failures of this
// process. See "When to report" in docs/internals/protocol.md.
//
// End has two fast paths: a success of a healthy circuit only raises a counter, and a streak adds
// to the item of a failure. All other calls take the general path through countResult.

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
	hasItem := t.HasItem()
	if !hasItem {
		g.unanswered.OnEnd(&o, t.AdmittedAt)
	} else if o.WasSlow = t.stream.wasSlow; o.Cancelled {
		// Leaving a stream does not count as a failure, even after the drop limit.
		o.Kind, o.Failure = outcome.Ignored, outcome.Failure{}
	}
	if t.cohort != nil {
		g.load.end(t, &o)
	}
	becomesSlow := false
	if t.timer.serial != 0 {
		o.WasSlow, becomesSlow = g.stopTimer(t, now.Add(-stalled))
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
	if hasItem && g.endStream(t, &o) {
		return outcome.Succeeded
	}
	if g.longestBreak != 0 && o.Kind == outcome.Succeeded && !g.isLate(t.grant) {
		g.longestBreak = 0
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

// countResult counts a success or a failure. draw, from 0 to 1, decides whether it is sampled. The
// result is its item, or nil for a probe and for a call of an earlier generation or epoch.
func (g *Gate) countResult(t *Ticket, o *outcome.Outcome, draw float64, now base.Instant) *item {
	granted := t.grant
	g.unrunProbes = 0
	report, isFailure := &g.report, o.Kind == outcome.Failed
	sampled := g.isSampled(granted, o.Kind, draw)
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
	isExempt := g.isExemptClientError(o)
	g.feedShadowBreaker(o.Kind, isExempt, now)
	if g.endOfflineProbe(granted, o, isExempt, now) || !g.isOrdinary(granted) {
		return nil
	}
	// The first success after a failure is urgent too, because it ends the cluster's count.
	if (isFailure && report.Failures) || (!isFailure && g.reportNextSuccess) {
		g.flushEarly(Urgent)
	} else if sampled && report.Share != nil {
		g.flushEarly(Early)
	}
	if isExempt {
		return i
	} else if isFailure {
		g.reportNextSuccess = g.reportNextSuccess || (report.Failures && report.Share == nil)
		g.countConsecutiveFailure(i, o, sampled, now)
	} else {
		g.reportNextSuccess, g.runs = false, g.runs[:0]
	}
	g.feedOfflineWindow(o.Kind, now)
	g.checkRateAlarm(now)
	return i
}

// flushEarly asks for a report, once for each urgency until the outcomes are taken.
func (g *Gate) flushEarly(why Urgency) {
	if g.requestedFlushes&why == 0 {
		g.requestedFlushes |= why
		g.env.Reporter.FlushEarly(g, why)
	}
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
	g.buffer.expire(base.Never)
}

// settle moves the counts of the fast paths into items, handles a pause of the process, and expires
// items. It must precede each use of the outcomes, and each change of the current grant.
func (g *Gate) settle(now base.Instant) {
	g.streak.grant = nil
	g.settleSuccesses()
	if g.rejections.Load() > 0 {
		g.buffer.old.calls.add(outcome.Rejected, g.rejections.Swap(0))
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
	g.buffer.expire(g.oldBefore(now))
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

// A streak is the fast path for counting calls while some of them fail. The general path of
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

package admission

import (
	"math/rand/v2"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file takes the outcome of each finished call, and routes it to the parts that need it:
// sampler.go chooses whether it is reported at once, report_buffer.go keeps it for its report, and
// consecutive_failures.go, rate_alarm.go and offline_recorder.go act on the failures of this
// process. See "When to report" in docs/internals/protocol.md.
//
// A success of a healthy circuit only raises a counter. All other calls take the general path
// through countResult.

// End counts the end of a call, and returns the outcome that was counted. That is Ignored if the
// policy ignores the class, or if lost time excuses a timeout. It can change o.
func (g *Gate) End(t *Ticket, o *outcome.Outcome) outcome.Kind {
	var now base.Instant
	var stalled time.Duration
	if o.IsUnrun {
		g.reviewUnrun(t, o)
	}
	// Only calls that can become slow and timeouts need the clock here.
	if t.timer.serial != 0 || o.Class == outcome.ClassTimeout {
		now = base.Now()
		stalled = g.env.Stalls.Before(now)
	}
	if o.Class == outcome.ClassTimeout && t.hasLostTime(now, stalled) {
		*o = outcome.Outcome{Kind: outcome.Ignored, Cancelled: o.Cancelled}
	} else if o.Kind == outcome.Failed && g.load.isCounted() {
		o.AddDuration(t.AdmittedAt)
	}
	if t.probing.Load() {
		t.probing.Store(false)
	}
	if t.outer != nil {
		t.outer.end()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.activate(); o.Kind == outcome.Succeeded {
		g.allSuccesses.Add(1)
	}
	hasItem := t.HasItem()
	if !hasItem {
		g.unanswered.OnEnd(o, t.AdmittedAt)
	} else if o.WasSlow = t.stream.wasSlow; o.Cancelled {
		// Leaving a stream does not count as a failure, even after the drop limit.
		o.Kind, o.Failure = outcome.Ignored, outcome.Failure{}
	}
	if t.cohort != nil {
		g.load.end(t, o)
	}
	becomesSlow := false
	if t.timer.serial != 0 {
		o.WasSlow, becomesSlow = g.stopTimer(t, now.Add(-stalled))
	}
	if t.period != nil {
		g.endProbe(t.grant, o)
	}
	if o.TypeClass != "" {
		if _, hasRule := g.view.classes[o.TypeClass]; hasRule && !g.view.ignores(o.Class) {
			o.Class = o.TypeClass
		}
	}
	if t.slotOwner != nil && o.Kind == outcome.Failed && !g.view.ignores(o.Class) {
		t.slotOwner.progress.Add(1)
	}
	if hasItem && g.endStream(t, o) {
		return outcome.Succeeded
	}
	if g.longestBreak != 0 && o.Kind == outcome.Succeeded && !g.isLate(t.grant) {
		g.longestBreak = 0
	}
	draw := 0.0
	if g.share > 0 {
		draw = rand.Float64()
	}
	// The fast path.
	if t.grant == g.quiet && o.Kind == outcome.Succeeded && t.ClientError == 0 && !o.WasSlow && draw >= g.share && g.successes < g.successCapacity {
		if g.successes++; g.successes == 1 {
			g.successesSince = base.Now()
		}
		return outcome.Succeeded
	}

	now = base.Now()
	if g.settle(now); !g.steady {
		g.refreshBreaker(now)
	}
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
		g.countResult(t, o, draw, now)
	}
	// An outcome can end a steady state only through a hold, the offline breaker or the throttle.
	if b := g.breaker; g.steady && t.grant == g.current && g.holdUntil == base.Never && (b == nil || b.state == base.StateClosed) && !g.throttles(now) {
		g.refreshQuiet(now)
	} else {
		g.refresh(now)
	}
	return o.Kind
}

// countResult counts a success or a failure. draw, from 0 to 1, decides whether it is sampled.
func (g *Gate) countResult(t *Ticket, o *outcome.Outcome, draw float64, now base.Instant) {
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
		return
	}
	// The first success after a failure is urgent too, because it ends the cluster's count.
	if (isFailure && report.Failures) || (!isFailure && g.reportNextSuccess) {
		g.flushEarly(Urgent)
	} else if sampled && report.Share != nil {
		g.flushEarly(Early)
	}
	if isExempt {
		return
	} else if isFailure {
		g.reportNextSuccess = g.reportNextSuccess || (report.Failures && report.Share == nil)
		g.countConsecutiveFailure(i, o, sampled, now)
	} else {
		g.reportNextSuccess, g.runs = false, g.runs[:0]
	}
	g.feedOfflineWindow(o.Kind, now)
	g.checkRateAlarm(now)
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

package brama

import (
	"cmp"
	"context"
	"time"
)

const (
	// A call waits for at most these parts of its time: for a view or a hold, and for a permit.
	viewPart, permitPart = 10, 4
	// Less lost time than this excuses no timeout.
	leastLostTime = 10 * time.Millisecond
	// The parts of a call that its wait, or its wait and the stalls, must exceed for that.
	waitPart, stallPart = 10, 2
)

// A ticket stands for one admitted call.
type ticket struct {
	*grant
	timer     timerID
	cohort    *cohort    // nil unless the call counts as running, or sharedPlace.
	outer     *outerCall // nil unless the calls inside this one share its place or its permit.
	slotOwner *outerCall // nil unless this call shares the place of another.
	// Between these, the call has waited for the client. A rejection takes the place of the admission.
	askedAt, admittedAt instant
	// The sum of the stalls of the process at admittedAt.
	stalled time.Duration
	// The successes of the gate at admittedAt.
	successes uint64
}

// hasLostTime reports whether the wait and the stalls can be why the call has timed out.
func (t *ticket) hasLostTime(now instant, stalled time.Duration) bool {
	waited := t.admittedAt.since(t.askedAt)
	exceeds := func(lost, part time.Duration) bool { return lost >= leastLostTime && lost > now.since(t.askedAt)/part }
	return exceeds(waited, waitPart) || exceeds(waited+stalled-t.stalled, stallPart)
}

// waitLimits say until when one call waits.
type waitLimits struct{ view, hold, permit instant }

// A caller is a call that asks for admission.
type caller struct {
	waitLimits
	askedAt instant
	// The limits of its wait for a probe of which it is a sibling, and whether it is in that wait.
	overdueAt, giveUpAt instant
	awaitsProbe         bool
	// The call inside which it has begun, or nil.
	outer *outerCall
}

func (c *Client) newCaller(ctx context.Context, timeout time.Duration, outer *outerCall, now instant) caller {
	available := availableTime(ctx, timeout)
	if available == forever {
		available = longestSiblingWait
	}
	return caller{
		waitLimits: c.waitLimits(ctx, timeout, now), askedAt: now, outer: outer,
		overdueAt: now.add(min(available/permitPart, probeWaitLimit)), giveUpAt: now.add(available),
	}
}

// availableTime takes 0 as no timeout.
func availableTime(ctx context.Context, timeout time.Duration) time.Duration {
	available := cmp.Or(timeout, forever)
	if deadline, hasDeadline := ctx.Deadline(); hasDeadline {
		return min(available, time.Until(deadline))
	}
	return available
}

func (c *Client) waitLimits(ctx context.Context, timeout time.Duration, now instant) waitLimits {
	longest, available := c.config.AcquireTimeout, availableTime(ctx, timeout)
	short := now.add(min(longest, available/viewPart))
	limits := waitLimits{view: short, hold: short, permit: now.add(min(longest, available/permitPart))}
	if _, hasDeadline := ctx.Deadline(); !hasDeadline && ctx.Done() != nil {
		// A timer can be behind the cancellation, such as that of a server's client.
		limits.view = min(short, now.add(longest/4))
	}
	return limits
}

// admit decides about a call, and fills its empty ticket. Copies of that would slow each call.
// The error is a *RejectedError, or that of ctx.
func (g *gate) admit(ctx context.Context, t *ticket, timeout time.Duration) error {
	now, stalls := clock(), &g.client.stalls
	t.askedAt, t.admittedAt, t.stalled, t.successes = now, now, stalls.before(now), g.allSuccesses.Load()
	if stalls.lastPause.Load() != g.lastPause.Load() {
		g.update(func(instant) {})
	}
	if t.grant = g.fast.Load(); t.grant != nil {
		if g.load.isCounted() {
			g.takeSlot(ctx, t, g.outerOf(ctx), timeout)
		}
		return nil
	}
	outer := g.outerOf(ctx)
	if outer != nil && outer.isProbe {
		t.grant = nestedGrant
		return nil
	} else if rejection := g.fastRejection.Load(); rejection != nil && now < instant(g.fastRejectionUntil.Load()) {
		g.rejections.Add(1)
		return rejection
	}
	call := g.client.newCaller(ctx, timeout, outer, now)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.quiet != nil {
		g.start(ctx, t, g.quiet, outer, timeout)
		return nil
	}
	for hasAwaitedProbe := false; ; {
		if g.client.nodes.unreachable.Load() {
			call.waitLimits = waitLimits{}
		}
		granted, waitUntil := g.decide(now, &call)
		if granted != nil {
			if granted.period != nil {
				g.startProbe(ctx, granted, hasAwaitedProbe)
			}
			g.start(ctx, t, granted, outer, timeout)
			return nil
		} else if waitUntil == 0 {
			if hasAwaitedProbe {
				t.admittedAt = t.askedAt // Its wait has timed this rejection, so that time shows no cause.
			}
			return g.countRejection(now)
		}
		hasAwaitedProbe = hasAwaitedProbe || call.awaitsProbe
		changed := g.changes.channel()
		g.mu.Unlock()
		sleep(ctx, waitUntil.since(now), changed)
		err := ctx.Err()
		g.mu.Lock()
		if now = clock(); call.awaitsProbe && now >= call.giveUpAt && g.state != StateClosed {
			// The circuit has used up its time, so it gets its fallback, and no error of ctx.
			g.rejectBesideProbe(now)
			return g.countRejection(now)
		} else if err != nil {
			return err
		} else if call.awaitsProbe {
			// It is decided again, and can need a permit of its own.
			call.awaitsProbe, call.permit = false, min(waitUntil, now.add(g.client.config.AcquireTimeout))
		}
		t.admittedAt, t.stalled, t.successes = now, stalls.before(now), g.allSuccesses.Load()
	}
}

// countRejection needs the lock.
func (g *gate) countRejection(now instant) *RejectedError {
	g.rejections.Add(1)
	if cause := g.rejection.Cause; cause != CauseForced && cause != CauseRamp && cause != CauseShedding {
		g.own.add(1, false, &g.view.offline, now)
	}
	return g.rejection
}

// start needs the lock.
func (g *gate) start(ctx context.Context, t *ticket, granted *grant, outer *outerCall, timeout time.Duration) {
	t.grant = granted
	if g.takeSlot(ctx, t, outer, timeout); t.outer != nil {
		t.outer.hasGoroutine = t.outer.isProbe || (g.view.shedding != nil && g.breaker == nil)
	}
	if g.view.slow != 0 {
		slowAt := t.admittedAt.add(g.view.slow)
		g.checkSlowCallsAt(slowAt)
		t.timer = g.timed.start(granted, slowAt.add(-t.stalled))
	}
}

// takeSlot counts an admitted call as running, unless it shares the place of outer. A shared place
// is not passed on, so that it ends with the call that owns it.
func (g *gate) takeSlot(ctx context.Context, t *ticket, outer *outerCall, timeout time.Duration) {
	if outer.sharesSlot() {
		t.cohort, t.slotOwner = sharedSlot, outer
	}
	g.load.begin(ctx, t, timeout)
	if isProbe := t.probing.Load() || t.grant == overdueGrant; isProbe || (t.cohort != nil && t.cohort != sharedSlot) {
		t.outer = &outerCall{Context: ctx, terms: g.terms.Load(), isProbe: isProbe}
	}
}

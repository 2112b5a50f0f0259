package admission

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file decides whether one call is admitted, is rejected, or waits. The checks have the
// numbers of the protocol. See "Decide" in docs/internals/protocol.md.

// A call waits for at most a tenth of its time for a view or a hold, and a quarter for a permit.
const viewPart, permitPart = 10, 4

// waitLimits say until when one call waits for a view, for the end of a hold, and for a permit.
type waitLimits struct{ view, hold, permit base.Instant }

// A caller is a call that asks for admission.
type caller struct {
	waitLimits
	askedAt base.Instant
	// A sibling that awaits a probe may pass from overdueAt on, and is rejected at giveUpAt.
	overdueAt, giveUpAt base.Instant
	awaitsProbe         bool
	// The call inside which this call has begun, or nil.
	outer *outerCall
}

func newCaller(ctx context.Context, timeout, longestWait time.Duration, outer *outerCall, now base.Instant) caller {
	available := availableTime(ctx, timeout)
	if available == base.Forever {
		// The call has no timeout, but its wait for a probe must still end.
		available = longestSiblingWait
	}
	return caller{
		waitLimits: newWaitLimits(ctx, timeout, longestWait, now), askedAt: now, outer: outer,
		overdueAt: now.Add(min(available/permitPart, probeWaitLimit)), giveUpAt: now.Add(available),
	}
}

// availableTime is the shorter of timeout, unless that is 0, and the time until ctx's deadline.
func availableTime(ctx context.Context, timeout time.Duration) time.Duration {
	available := cmp.Or(timeout, base.Forever)
	if deadline, hasDeadline := ctx.Deadline(); hasDeadline {
		return min(available, time.Until(deadline))
	}
	return available
}

func newWaitLimits(ctx context.Context, timeout, longest time.Duration, now base.Instant) waitLimits {
	available := availableTime(ctx, timeout)
	short := now.Add(min(longest, available/viewPart))
	limits := waitLimits{view: short, hold: short, permit: now.Add(min(longest, available/permitPart))}
	if _, hasDeadline := ctx.Deadline(); !hasDeadline && ctx.Done() != nil {
		// A context that can be cancelled may have a deadline that it does not state. For example,
		// a server cancels it when the sender of the request gives up. So wait less.
		limits.view = min(short, now.Add(longest/4))
	}
	return limits
}

// Admit decides about a call, and fills the empty ticket t for End. t is a parameter because a
// returned copy would slow each call. timeout can be 0. The error comes from Environment.NewError,
// or is that of ctx.
func (g *Gate) Admit(ctx context.Context, t *Ticket, timeout time.Duration) error {
	now := base.Now()
	t.askedAt = now
	g.stamp(t, now)
	// After a pause of the process, the cached results can be out of date. An update renews them.
	if g.env.Stalls.LatestPause() != g.lastPause.Load() {
		g.update(func(base.Instant) {})
	}
	// The cached result of check 10: all calls are admitted.
	if t.grant = g.fast.Load(); t.grant != nil {
		number := g.unanswered.Admitted.Add(1)
		g.activateWithoutLock()
		// An adaptive circuit counts its running calls, also while it has no limit.
		if g.load.isCounted() {
			g.takeSlot(ctx, t, g.outerOf(ctx), timeout, g.nesting.marks(number))
		}
		return nil
	}
	// 1. Inside a probe.
	outer := g.outerOf(ctx)
	if outer != nil && outer.isProbe {
		t.grant = nestedGrant
		g.unanswered.Admitted.Add(1)
		return nil
	}
	// The cached result of check 5: all calls are rejected.
	if now < base.Instant(g.fastRejectionUntil.Load()) {
		g.rejections.Add(1)
		g.activateWithoutLock()
		return g.fastRejection.Load().(error)
	}
	return g.admitWithLock(ctx, t, outer, timeout)
}

// admitWithLock is a function of its own, because its defers would slow the fast paths of Admit.
func (g *Gate) admitWithLock(ctx context.Context, t *Ticket, outer *outerCall, timeout time.Duration) error {
	now := t.askedAt
	call := newCaller(ctx, timeout, g.env.Settings.AcquireTimeout, outer, now)
	g.mu.Lock()
	defer g.mu.Unlock()
	// The cached result of check 10 with slow calls, whose timers need the lock.
	if g.steady {
		g.start(ctx, t, g.current, outer, timeout)
		return nil
	}
	g.waiters.Add(1)
	defer g.waiters.Add(-1)
	for hasAwaitedProbe := false; ; {
		if g.env.Cluster.IsUnreachable() {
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
				// The wait has delayed this rejection, so the time of asking decides whether it has
				// caused a cancellation.
				t.AdmittedAt = t.askedAt
			}
			return g.countRejection(now)
		}
		hasAwaitedProbe = hasAwaitedProbe || call.awaitsProbe
		g.changes.Wait(ctx, waitUntil.Since(now), &g.mu)
		if now = base.Now(); call.awaitsProbe && now >= call.giveUpAt && g.state != base.StateClosed {
			// The call's time is used up, so it gets a rejection, and no error of ctx.
			g.rejectBesideProbe(now)
			return g.countRejection(now)
		} else if err := ctx.Err(); err != nil {
			return err
		} else if call.awaitsProbe {
			// The call is decided again, and can need a permit of its own.
			call.awaitsProbe, call.permit = false, min(waitUntil, now.Add(g.env.Settings.AcquireTimeout))
		}
		g.stamp(t, now)
	}
}

// stamp notes the moment at which a call is decided. It needs no lock.
func (g *Gate) stamp(t *Ticket, now base.Instant) {
	t.AdmittedAt, t.stalled, t.successes = now, g.env.Stalls.Before(now), g.allSuccesses.Load()
}

// AdmitAfter admits a call that continues one which was no probe, as a request after a redirect
// does.
func (g *Gate) AdmitAfter(ctx context.Context, t, ended *Ticket, timeout time.Duration) {
	t.askedAt = base.Now()
	g.stamp(t, t.askedAt)
	outer := g.outerOf(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.start(ctx, t, ended.grant, outer, timeout)
}

// decide makes the checks 2 to 10. It returns a grant if the call is admitted, or else the time
// until which the call waits for a change. If it returns neither, the call is rejected, and
// g.rejection says why.
func (g *Gate) decide(now base.Instant, call *caller) (*grant, base.Instant) {
	v := &g.view
	// 2. View. If none comes, refresh can still apply a last known mode.
	if until := g.awaitView(now, call); now < until {
		return nil, until
	}
	g.refresh(now)
	switch {
	// 3. Offline breaker.
	case g.breaker != nil:
		return g.decideLocally(now, call)
	// 4. Hold.
	case g.holdUntil != base.Never && now < call.hold:
		return nil, min(call.hold, g.holdUntil)
	case g.holdUntil != base.Never:
		return g.reject(causeHold, g.holdReason, RetryHint{pause: retrySoon})
	// 5. Open.
	case v.admit == base.AdmitNone:
		// Admit may repeat this rejection from its cache until the shadow breaker must count a
		// call. That counts no forced rejection.
		cause, fastUntil := causeState, g.shadow.probeAt
		if v.modeUntil != 0 {
			cause, fastUntil = causeForced, base.Never
		}
		// The open period has passed, but the next view has not come.
		if now >= v.retryAt {
			return g.reject(cause, v.reason, RetryHint{pause: g.retryDelay.next(now)})
		}
		// Cache the rejection only while the client gets views, and so is not about to go offline.
		if g.reject(cause, v.reason, RetryHint{at: v.retryAt}); g.offlineAt == base.Never {
			g.fastRejection.Store(g.rejectionError)
			g.fastRejectionUntil.Store(int64(min(fastUntil, v.retryAt)))
		}
		return nil, 0
	// 6. Half-open.
	case v.admit == base.AdmitAsk:
		return g.decideProbe(now, call)
	// 7. Shedding and limit. An inner call shares the slot of its outer call.
	case v.shedding != nil && call.outer.sharesSlot():
		return g.current, 0
	// Without a limit, shedding admits a random share of the calls.
	case v.limit != nil && !g.load.admits(now), v.limit == nil && v.shedding != nil && rand.Float64() >= v.shedding.Share:
		return g.reject(causeShedding, v.rejection.Reason, RetryHint{pause: g.backlog.push(&v.rejection, now)})
	// 8. Ramp. A view with shedding has none.
	case now < v.rampUntil && rand.Float64() >= v.rampShare(now):
		return g.reject(causeRamp, "the circuit has just closed", RetryHint{pause: retrySoon})
	}
	// 9. Throttle, and 10. Admit.
	return g.decideThrottled(now, call)
}

// throttles reports whether the throttle decides about the calls.
func (g *Gate) throttles(now base.Instant) bool {
	return g.unanswered.Throttle.IsOn() && g.env.Settings.OnUnreachable != base.UnreachableAllow && now >= g.view.modeUntil
}

// decideThrottled is the last check of decide. An inner call passes with its outer call.
func (g *Gate) decideThrottled(now base.Instant, call *caller) (*grant, base.Instant) {
	if g.throttles(now) && !call.outer.sharesSlot() {
		if next := g.unanswered.Throttle.Admit(now); next != 0 {
			return g.rejectIn(base.StateClosed, causeUnanswered, "", RetryHint{at: next})
		}
	}
	return g.current, 0
}

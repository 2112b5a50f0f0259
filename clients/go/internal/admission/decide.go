package admission

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// A call waits for at most these parts of its time: for a view or a hold, and for a permit.
const viewPart, permitPart = 10, 4

// waitLimits say until when one call waits.
type waitLimits struct{ view, hold, permit base.Instant }

// A caller is a call that asks for admission.
type caller struct {
	waitLimits
	askedAt base.Instant
	// The limits of the call's wait as the sibling of a probe, and whether it is in that wait.
	overdueAt, giveUpAt base.Instant
	awaitsProbe         bool
	// The call inside which this call has begun, or nil.
	outer *outerCall
}

func newCaller(ctx context.Context, timeout, longestWait time.Duration, outer *outerCall, now base.Instant) caller {
	available := availableTime(ctx, timeout)
	if available == base.Forever {
		available = longestSiblingWait
	}
	return caller{
		waitLimits: newWaitLimits(ctx, timeout, longestWait, now), askedAt: now, outer: outer,
		overdueAt: now.Add(min(available/permitPart, probeWaitLimit)), giveUpAt: now.Add(available),
	}
}

// availableTime takes 0 as no timeout.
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
		// A timer can be behind the cancellation, such as that of a server's client.
		limits.view = min(short, now.Add(longest/4))
	}
	return limits
}

// Admit decides about a call, and fills its empty ticket. Copies of that would slow each call.
// timeout limits the call, or is 0. The error comes from Environment.NewError, or is that of ctx.
//
// Admit has step 1 of "Decide" in docs/internals/protocol.md, which needs no lock, and the waits.
// The fast paths around step 1 are cached results of the list. refresh keeps them current.
func (g *Gate) Admit(ctx context.Context, t *Ticket, timeout time.Duration) error {
	now, stalls := base.Now(), g.env.Stalls
	t.askedAt, t.AdmittedAt, t.stalled, t.successes = now, now, stalls.Before(now), g.allSuccesses.Load()
	if stalls.LatestPause() != g.lastPause.Load() {
		g.update(func(base.Instant) {})
	}
	// A cached result: step 9.
	if t.grant = g.fast.Load(); t.grant != nil {
		if g.load.isCounted() {
			g.takeSlot(ctx, t, g.outerOf(ctx), timeout)
		}
		return nil
	}
	// 1. Inside a probe.
	outer := g.outerOf(ctx)
	if outer != nil && outer.isProbe {
		t.grant = nestedGrant
		return nil
	}
	// A cached result: step 5.
	if now < base.Instant(g.fastRejectionUntil.Load()) {
		g.rejections.Add(1)
		return g.fastRejection.Load().(error)
	}
	call := newCaller(ctx, timeout, g.env.Settings.AcquireTimeout, outer, now)
	g.mu.Lock()
	defer g.mu.Unlock()
	// A cached result: step 9, for a call that is timed.
	if g.quiet != nil {
		g.start(ctx, t, g.quiet, outer, timeout)
		return nil
	}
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
				t.AdmittedAt = t.askedAt // The wait has delayed this rejection, so its time proves nothing.
			}
			return g.countRejection(now)
		}
		hasAwaitedProbe = hasAwaitedProbe || call.awaitsProbe
		changed := g.changes.Channel()
		g.mu.Unlock()
		base.Sleep(ctx, waitUntil.Since(now), changed)
		err := ctx.Err()
		g.mu.Lock()
		if now = base.Now(); call.awaitsProbe && now >= call.giveUpAt && g.state != base.StateClosed {
			// The wait has used up the call's time, so the call gets a rejection, and no error of
			// ctx.
			g.rejectBesideProbe(now)
			return g.countRejection(now)
		} else if err != nil {
			return err
		} else if call.awaitsProbe {
			// The call is decided again, and can need a permit of its own.
			call.awaitsProbe, call.permit = false, min(waitUntil, now.Add(g.env.Settings.AcquireTimeout))
		}
		t.AdmittedAt, t.stalled, t.successes = now, stalls.Before(now), g.allSuccesses.Load()
	}
}

// decide follows the list of "Decide" from step 2 on. It returns a grant, or the time until which
// the call waits for a change, or neither after it has set g.rejection.
func (g *Gate) decide(now base.Instant, call *caller) (*grant, base.Instant) {
	v := &g.view
	// 2. View. refresh lets a heard mode take its place.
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
		cause, fastUntil := causeState, g.own.probeAt
		if v.modeUntil != 0 {
			cause, fastUntil = causeForced, base.Never
		}
		if now >= v.retryAt {
			return g.reject(cause, v.reason, RetryHint{pause: g.advice.next(now)})
		}
		if g.reject(cause, v.reason, RetryHint{at: v.retryAt}); g.offlineAt == base.Never {
			g.fastRejection.Store(g.rejectionError)
			g.fastRejectionUntil.Store(int64(min(fastUntil, v.retryAt)))
		}
		return nil, 0
	// 6. Half-open.
	case v.admit == base.AdmitAsk:
		return g.decideProbe(now, call)
	// 7. Shedding and limit.
	case v.shedding != nil && call.outer.sharesSlot():
		return g.current, 0
	case v.limit != nil && !g.load.admits(now), v.limit == nil && v.shedding != nil && rand.Float64() >= v.shedding.Share:
		return g.reject(causeShedding, v.rejection.Reason, RetryHint{pause: g.backlog.push(&v.rejection, now)})
	// 8. Ramp. A view with shedding has none.
	case now < v.rampUntil && rand.Float64() >= v.rampShare(now):
		return g.reject(causeRamp, "the circuit has just closed", RetryHint{pause: retrySoon})
	}
	// 9. Admit.
	return g.current, 0
}

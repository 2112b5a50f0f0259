package admission

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file decides whether one call is admitted, is rejected, or waits.
//
// Most calls are decided from memory, by the circuit's *view*: what a node of the cluster last told
// this client to do. The view says to admit all calls, to admit none, or to ask for a permit. Nine
// checks run in a fixed order, and the first that admits or rejects the call ends the decision. The
// numbers in the comments below are those of "Decide" in docs/internals/protocol.md.
//
// A call can have to wait for the cluster, but it must keep most of its time. For example, a call
// with a timeout of 200 ms waits for at most 20 ms for a view or for the end of a hold, and 50 ms
// for a permit. No such wait is longer than the acquire timeout, which is 1 s by default.
//
// Terms:
//   - gate: all that this process knows about one circuit. It admits or rejects that circuit's
//     calls.
//   - grant: the terms under which a call was admitted: its generation, and its permit if it is a
//     probe.
//   - probe: a real call that tests whether the dependency is back, while the circuit is half-open.
//   - permit: the cluster's permission for one probe.
//   - sibling: a call that begins together with a probe of its circuit, before that probe is 100 ms
//     old.
//   - hold: calls wait for the cluster's answer, because this process has just reported failures
//     that can open the circuit.
//   - offline breaker: the breaker in this process that decides while the cluster cannot, or during
//     a suspension.
//   - heard mode: an operator's order to reject or admit all calls, as told by a node without a
//     quorum.
//   - shedding: an adaptive circuit rejects a part of the calls, because its dependency is
//     overloaded or down.
//   - limit: how many calls this client may run at a time while the dependency is overloaded.
//   - ramp: after a closing, the share of admitted calls rises gradually to all.

// A call waits for at most a tenth of its time for a view or a hold, and a quarter for a permit.
const viewPart, permitPart = 10, 4

// waitLimits say until when one call waits.
type waitLimits struct{ view, hold, permit base.Instant }

// A caller is a call that asks for admission.
type caller struct {
	waitLimits
	askedAt base.Instant
	// For a sibling that waits for its probe: from overdueAt on it may pass without a permit, and
	// at giveUpAt it is rejected. awaitsProbe says that the call is in that wait now.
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

// availableTime is the shorter of timeout and the time until the deadline of ctx. A timeout of 0
// means none.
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
		// The context can hide a deadline: a server cancels it when its own client times out.
		limits.view = min(short, now.Add(longest/4))
	}
	return limits
}

// Admit decides about a call. If it returns nil, it has filled the empty ticket t, which the caller
// later gives to End. The caller provides the ticket, because a copy would slow each call. timeout
// limits the call, or is 0. The error comes from Environment.NewError, or is that of ctx.
//
// Admit makes check 1, which needs no lock, and does the waiting. Its fast paths use cached results
// of the checks, which Gate.refresh keeps current.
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

// decide makes the checks 2 to 9. It returns a grant if the call is admitted, or else the time
// until which the call waits for a change. If it returns neither, the call is rejected, and
// g.rejection says why.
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

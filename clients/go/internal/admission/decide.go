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
// comments below have the numbers of the checks:
//   - 1. A call that begins inside a probe of the same circuit is admitted.
//   - 2. If there is no current view, the call waits for one.
//   - 3. If the offline breaker is in use, it decides.
//   - 4. During a hold, the call waits.
//   - 5. An open circuit rejects the call.
//   - 6. A half-open circuit admits the call only with a permit.
//   - 7. Shedding or the limit of an adaptive circuit can reject the call.
//   - 8. A ramp can reject the call.
//   - 9. Otherwise the call is admitted.
//
// A call can have to wait for the cluster, but it must keep most of its time. So it waits for at
// most a tenth of its timeout for a view or for the end of a hold, and a quarter for a permit. With
// a timeout of 200 ms, these are 20 ms and 50 ms. No such wait is longer than the acquire timeout,
// a setting that is 1 s by default.
//
// Terms:
//   - gate: the object that has all that this process knows about one circuit. It admits or rejects
//     the calls of that circuit.
//   - grant: the record of an admission. It says in which state of the circuit a call was admitted,
//     and whether the call is a probe.
//   - probe: a real call that tests whether the dependency is back, while the circuit is half-open.
//   - permit: the cluster's permission for one call to test the dependency of a half-open circuit.
//   - hold: a short wait of all new calls. It begins when the failures of this process are enough
//     to open the circuit, and ends when the cluster has answered their report.
//   - offline breaker: an ordinary breaker in this process. It decides while the cluster cannot,
//     and while the cluster has suspended this client because only its calls fail.
//   - shedding: an adaptive circuit rejects a part of the calls, because its dependency is
//     overloaded or down.
//   - limit: how many calls of an adaptive circuit this client may run at a time while the
//     dependency is overloaded.
//   - ramp: after a circuit has closed, the share of admitted calls rises gradually to all.

// A call waits for at most a tenth of its time for a view or a hold, and a quarter for a permit.
const viewPart, permitPart = 10, 4

// waitLimits say until when one call waits for a view, for the end of a hold, and for a permit.
type waitLimits struct{ view, hold, permit base.Instant }

// A caller is a call that asks for admission.
type caller struct {
	waitLimits
	askedAt base.Instant
	// A *sibling* is a call that begins before a probe of its circuit has run for 100 ms, as in a
	// group of parallel calls. Its rejection can make the program cancel the group, and with it the
	// probe. So a sibling can wait for the end of its probe, and awaitsProbe says that it does so
	// now. From overdueAt on, it has waited too long and may be admitted without a permit. If it
	// still waits at giveUpAt, it is rejected.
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
		// A context that can be cancelled may have a deadline that it does not state. For example,
		// a server cancels it when the sender of the request gives up. So wait less.
		limits.view = min(short, now.Add(longest/4))
	}
	return limits
}

// Admit decides about a call. If the call is admitted, Admit returns nil and fills the empty
// *ticket* t with what the gate needs to count the call's end. The code that runs the call later
// gives t to End. t is a parameter because a returned copy would slow each call. timeout is the
// call's timeout, or 0 if it has none. The error comes from Environment.NewError, or is that of
// ctx.
//
// Admit makes check 1, which needs no lock, and does the waiting. Most calls need no further check,
// because the gate has cached the result. Gate.refresh keeps those caches current.
func (g *Gate) Admit(ctx context.Context, t *Ticket, timeout time.Duration) error {
	// A *stall* is a time in which this process did not run. The ticket notes the sum of all stalls
	// and the number of successes so far. So the end of the call can tell whether the process has
	// stalled meanwhile, and whether another call has succeeded.
	now, stalls := base.Now(), g.env.Stalls
	t.askedAt, t.AdmittedAt, t.stalled, t.successes = now, now, stalls.Before(now), g.allSuccesses.Load()
	// After a stall of 3 s or more, the cached results can be out of date. An empty update renews
	// them.
	if stalls.LatestPause() != g.lastPause.Load() {
		g.update(func(base.Instant) {})
	}
	// The cached result of check 9: all calls are admitted.
	if t.grant = g.fast.Load(); t.grant != nil {
		// An adaptive circuit counts its running calls, also while it has no limit.
		if g.load.isCounted() {
			g.takeSlot(ctx, t, g.outerOf(ctx), timeout)
		}
		return nil
	}
	// 1. Inside a probe.
	outer := g.outerOf(ctx)
	if outer != nil && outer.isProbe {
		// With this grant, the call's outcome cannot change the circuit's state.
		t.grant = nestedGrant
		return nil
	}
	// The cached result of check 5: all calls are rejected.
	if now < base.Instant(g.fastRejectionUntil.Load()) {
		g.rejections.Add(1)
		return g.fastRejection.Load().(error)
	}
	call := newCaller(ctx, timeout, g.env.Settings.AcquireTimeout, outer, now)
	g.mu.Lock()
	defer g.mu.Unlock()
	// The cached result of check 9, if the policy counts calls that run too long as slow. start
	// sets a timer for such a call, which needs the lock. g.quiet is the grant of a healthy
	// circuit.
	if g.quiet != nil {
		g.start(ctx, t, g.quiet, outer, timeout)
		return nil
	}
	for hasAwaitedProbe := false; ; {
		// No node can be reached, so waiting for the cluster would be in vain.
		if g.env.Cluster.IsUnreachable() {
			call.waitLimits = waitLimits{}
		}
		granted, waitUntil := g.decide(now, &call)
		if granted != nil {
			// Only a probe has a period: the probes of the same half-open period. startProbe
			// watches whether the program cancels the probe.
			if granted.period != nil {
				g.startProbe(ctx, granted, hasAwaitedProbe)
			}
			g.start(ctx, t, granted, outer, timeout)
			return nil
		} else if waitUntil == 0 {
			if hasAwaitedProbe {
				// The gate compares the time of a rejection with that of a probe's cancellation, to
				// see if one has caused the other. The wait has delayed this rejection, so the time
				// of asking is used instead.
				t.AdmittedAt = t.askedAt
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
	// 2. View. If none comes, refresh can still apply an operator's order to reject or admit all
	// calls. The client can learn of such an order from a node that is cut off from the majority.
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
		// The hold outlasts the call's wait. A RetryHint tells the caller when to try again: after
		// a pause, or at a point in time.
		return g.reject(causeHold, g.holdReason, RetryHint{pause: retrySoon})
	// 5. Open.
	case v.admit == base.AdmitNone:
		// Until fastUntil, Admit may repeat this rejection from its cache. g.own models the breaker
		// that this process would have without Brama. From probeAt on, that model must count a
		// call, so the cache ends then. modeUntil is set if an operator has forced the circuit
		// open, and the model counts no such rejection.
		cause, fastUntil := causeState, g.own.probeAt
		if v.modeUntil != 0 {
			cause, fastUntil = causeForced, base.Never
		}
		// The open period has passed, but the next view has not come. advice gives a time to retry
		// that grows while rejected calls keep coming.
		if now >= v.retryAt {
			return g.reject(cause, v.reason, RetryHint{pause: g.advice.next(now)})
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
	// 7. Shedding and limit. A call inside another running call of this circuit passes with that
	// outer call, and does not count against the limit.
	case v.shedding != nil && call.outer.sharesSlot():
		return g.current, 0
	// Without a limit, shedding admits a random share of the calls.
	case v.limit != nil && !g.load.admits(now), v.limit == nil && v.shedding != nil && rand.Float64() >= v.shedding.Share:
		// backlog spreads the times to retry, so that the rejected calls do not all return at once.
		return g.reject(causeShedding, v.rejection.Reason, RetryHint{pause: g.backlog.push(&v.rejection, now)})
	// 8. Ramp. A view with shedding has none.
	case now < v.rampUntil && rand.Float64() >= v.rampShare(now):
		return g.reject(causeRamp, "the circuit has just closed", RetryHint{pause: retrySoon})
	}
	// 9. Admit.
	return g.current, 0
}

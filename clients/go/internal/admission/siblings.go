package admission

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file handles siblings: the calls that begin together with a probe. They are normally
// rejected. But a program that cancels all its calls when one fails then cancels each probe, and
// the circuit never closes. Once the gate has seen that happen, it makes siblings wait for the
// probe. See "Siblings" in docs/internals/protocol.md.

const (
	// A cancellation within this time after the rejection of a sibling counts as caused by it.
	cancellationCauseWindow = 250 * time.Millisecond
	// After so many late rounds, the next probe is a trial.
	maxLateRounds = 3
)

// A cancellation is the moment at which a probe's context ends. Its function can return much later.
type cancellation struct {
	at   atomic.Int64 // 0 before that moment.
	stop func() bool
}

// NoteUnanswered notes that a half-open circuit's rejection has reached its caller as an error. One
// that a fallback answers cancels nothing. It takes the lock.
func (g *Gate) NoteUnanswered(t *Ticket) {
	g.mu.Lock()
	defer g.mu.Unlock()
	probes := g.probes
	if g.breaker != nil && g.breaker.probes != nil {
		probes = g.breaker.probes
	}
	for index := range probes.pending {
		if probe := &probes.pending[index]; probe.hasSibling(t.askedAt) && probe.grant.cancellation.at.Load() == 0 {
			probe.rejectedAt = max(probe.rejectedAt, t.AdmittedAt)
		}
	}
}

// isCancelledByRejection reports whether this is the grant of a probe whose cancellation follows
// the rejection of a sibling. It needs the lock.
func (g *grant) isCancelledByRejection(now base.Instant) bool {
	if g.period == nil {
		return false
	}
	probe, cancelledAt := g.period.find(g), cmp.Or(base.Instant(g.cancellation.at.Load()), now)
	return probe != nil && probe.hasRejectedSibling && !probe.hasAwaitedProbe && cancelledAt.Since(probe.rejectedAt) <= cancellationCauseWindow
}

// startProbe watches for the cancellation of a new probe, and makes it a trial if one is due.
func (g *Gate) startProbe(ctx context.Context, granted *grant, hasAwaitedProbe bool) {
	c := &granted.cancellation
	c.stop = context.AfterFunc(ctx, func() { c.at.Store(int64(base.Now())) })
	probe := granted.period.find(granted)
	if probe.hasAwaitedProbe = hasAwaitedProbe; g.lateRounds >= maxLateRounds {
		g.lateRounds, probe.isTrial = 0, true
	}
}

// endProbe finds the cause of a cancellation, or ends a trial. It then wakes the siblings.
func (g *Gate) endProbe(granted *grant, o *outcome.Outcome) {
	granted.cancellation.stop()
	probes := granted.period
	probe := probes.find(granted)
	if o.Kind <= outcome.Failed && !o.Cancelled {
		g.lateRounds = 0
	}
	switch {
	case probe == nil:
	case probe.isTrial && o.Kind == outcome.Succeeded:
		probes.siblingsWait = true
	// These probes are no evidence.
	case !o.Cancelled || !probe.hasRejectedSibling || probe.hasAwaitedProbe:
	case granted.isCancelledByRejection(base.Now()):
		probes.siblingsWait = true
	case !probe.isRoundCounted && g.state != base.StateClosed:
		g.lateRounds++
		for index := range probes.pending {
			probes.pending[index].isRoundCounted = true
		}
	}
	probes.end(granted, o)
	g.changes.Send()
}

// decideBesideProbe is decide for a call of a half-open circuit that cannot be a probe.
func (g *Gate) decideBesideProbe(probes *probes, now base.Instant, call *caller, canWait bool) (*grant, base.Instant) {
	until := call.overdueAt
	if !canWait || now >= until {
		if probes.passesOverdue(call.askedAt) {
			return overdueGrant, 0
		}
		until = min(call.giveUpAt, probes.awaitedUntil(call.askedAt, g.env.Settings.AcquireTimeout))
	}
	if call.awaitsProbe = probes.detains(call.askedAt, canWait && now < until); call.awaitsProbe {
		return nil, until
	}
	return g.rejectBesideProbe(now)
}

func (g *Gate) rejectBesideProbe(now base.Instant) (*grant, base.Instant) {
	pause := g.retryDelay.next(now)
	if b := g.breaker; b != nil {
		return g.reject(g.localCause(), b.reason, RetryHint{pause: pause})
	}
	return g.reject(causeState, g.view.reason, RetryHint{g.askAt, pause})
}

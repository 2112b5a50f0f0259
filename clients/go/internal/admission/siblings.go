package admission

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file learns from cancelled probes whether the calls beside a probe must wait.
//
// A half-open circuit admits one call as a *probe* of its dependency, and rejects the others.
// Another call of the circuit is a *sibling* of the probe if it begins before the probe has run for
// 100 ms. Some programs start several calls as a group, and cancel all of them at the first error.
// In such a program, the rejection of a sibling cancels the probe, so the circuit would never
// close. The cure is that siblings wait for the probe's end, instead of being rejected.
//
// Waiting delays calls, so the client first needs evidence. A busy process always rejects some
// sibling, so a cancelled probe alone shows little:
//   - A probe is cancelled within 250 ms after the rejection of a sibling. The client *blames* that
//     rejection, and the siblings of the next probes wait.
//   - A probe with a rejected sibling is cancelled later, say after 2 s. That counts as one *late
//     round*. Probes that run at the same time are one round.
//   - A late round proves nothing, but some groups do cancel late. So after 3 late rounds, the
//     siblings of one probe wait, as a *trial*. If that probe succeeds, the siblings of the next
//     probes wait too.
//
// A probe can hang, so a waiting sibling becomes *overdue* after 30 s, or after a quarter of its
// timeout if that is shorter. The first 8 overdue siblings of a probe are admitted, and their
// outcomes cannot change the circuit's state. Further siblings keep waiting. They are rejected when
// their timeout has passed, or after 2 minutes if they have none.
//
// A *grant* is the record of a call's admission. Each probe has its own, which identifies it. A
// *ticket* has what the client knows about one call, such as when it asked for admission. A *gate*
// admits or rejects the calls of one circuit.
//
// Terms:
//   - view: what a node of the cluster tells this client about a circuit: whether to admit calls,
//     and when to report them.
//
// See "Probes" in docs/internals/protocol.md.

const (
	// A cancellation within this time after the rejection of a sibling is blamed on that rejection.
	blameWindow = 250 * time.Millisecond
	// After so many late rounds, the next probe is a trial.
	maxLateRounds = 3
)

// A cancellation is the moment at which the context of a probe ends. The probe's function can
// return much later.
type cancellation struct {
	at   atomic.Int64 // 0 before that moment.
	stop func() bool
}

// NoteUnanswered notes that a rejection in the half-open state has reached its caller as an error.
// Only such a rejection can be blamed: one that a fallback answers with a value cancels nothing. It
// takes the lock.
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

// startProbe watches for the cancellation of a new probe, and makes it a trial if one is due. It
// needs the lock.
func (g *Gate) startProbe(ctx context.Context, granted *grant, hasAwaitedProbe bool) {
	c := &granted.cancellation
	c.stop = context.AfterFunc(ctx, func() { c.at.Store(int64(base.Now())) })
	probe := granted.period.find(granted)
	if probe.hasAwaitedProbe = hasAwaitedProbe; g.lateRounds >= maxLateRounds {
		g.lateRounds, probe.isTrial = 0, true
	}
}

// endProbe handles the end of a probe. It blames a rejection, counts a late round or ends a trial,
// as the head of this file describes. It then wakes the siblings. It needs the lock.
func (g *Gate) endProbe(granted *grant, o *outcome.Outcome) {
	granted.cancellation.stop()
	probes := granted.period
	probe := probes.find(granted)
	if o.Kind <= outcome.Failed && !o.Cancelled {
		g.lateRounds = 0
	}
	switch cancelledAt := cmp.Or(base.Instant(granted.cancellation.at.Load()), base.Now()); {
	case probe == nil:
	case probe.isTrial && o.Kind == outcome.Succeeded:
		probes.siblingsWait = true
	// These probes are no evidence. The last kind has itself waited as a sibling, so its caller was
	// about to give up anyway.
	case !o.Cancelled || !probe.hasRejectedSibling || probe.hasAwaitedProbe:
	case cancelledAt.Since(probe.rejectedAt) <= blameWindow:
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

// decideBesideProbe decides about a call of a half-open circuit that cannot be a probe. It returns
// a grant for an overdue sibling that passes, the time until which a sibling waits, or neither for
// a rejection.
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
	pause := g.advice.next(now)
	if b := g.breaker; b != nil {
		return g.reject(g.localCause(), b.reason, RetryHint{pause: pause})
	}
	return g.reject(causeState, g.view.reason, RetryHint{g.askAt, pause})
}

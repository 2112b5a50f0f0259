package admission

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file decides whether the rejections of siblings cancel probes, so that siblings must wait:
// "Probes" in docs/internals/protocol.md.

const (
	// A cancellation within this time after the rejection of a sibling is blamed on that rejection.
	blameWindow = 250 * time.Millisecond
	// After so many rounds of other cancellations, the siblings of one probe wait.
	maxLateRounds = 3
)

// A cancellation is the moment at which the context of a probe ends. The work can return much
// later.
type cancellation struct {
	at   atomic.Int64 // 0 before that moment.
	stop func() bool
}

// NoteUnanswered follows a rejection in the half-open state that no fallback has answered with a
// value. Only such a one can make its caller cancel a probe. It takes the lock.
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

// startProbe needs the lock.
func (g *Gate) startProbe(ctx context.Context, granted *grant, hasAwaitedProbe bool) {
	c := &granted.cancellation
	c.stop = context.AfterFunc(ctx, func() { c.at.Store(int64(base.Now())) })
	probe := granted.period.find(granted)
	if probe.hasAwaitedProbe = hasAwaitedProbe; g.lateRounds >= maxLateRounds {
		g.lateRounds, probe.isTrial = 0, true
	}
}

// endProbe needs the lock.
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

// decideBesideProbe is for a call that cannot be a probe.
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

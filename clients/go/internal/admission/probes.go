package admission

import (
	"math"
	"slices"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

const (
	// A call that begins before a probe is this old is its sibling.
	siblingAge = 100 * time.Millisecond
	// For so long, a probe makes its siblings wait, and is the only probe of an offline breaker.
	probeWaitLimit = 30 * time.Second
	// So many overdue siblings of one probe pass without a permit.
	maxOverdue = 8
	// The others wait for their whole time, or for so long if that is unknown.
	longestSiblingWait = 2 * time.Minute
)

// overdueGrant counts in the totals only. The calls inside such a call pass like those inside a
// probe, because their rejection would cancel the probe, too.
var overdueGrant = &grant{epoch: math.MaxUint64}

// probes are the probes of this process in one half-open period: "Probes" in
// docs/internals/protocol.md. Its methods need the gate's lock.
type probes struct {
	// The probes that run, or whose report has no answer yet.
	pending []ownProbe
	// The rejection of a sibling would cancel the next probe.
	siblingsWait bool
	// A probe has ended with a rejection by its own circuit, so its inner calls lack its context.
	hidesInnerCalls bool
}

type ownProbe struct {
	grant *grant
	// endedAt is Never while the probe runs.
	began, endedAt base.Instant
	// The overdue siblings of the probe that have passed.
	passed int
	// The last rejection of a sibling that has reached its caller as an error, or 0.
	rejectedAt base.Instant
	// The siblings of the probe wait, because it follows the last late round.
	isTrial bool
	// The probe has waited for another probe, so its caller can be about to give up anyway.
	hasAwaitedProbe bool
	// A probe that ran at the same time has counted their round.
	isRoundCounted bool
	// sent says that the outcome of the probe is in the batch in flight.
	hasRejectedSibling, sent bool
}

func (p *ownProbe) isRunning() bool { return p.endedAt == base.Never }

func (p *ownProbe) hasSibling(askedAt base.Instant) bool { return askedAt.Since(p.began) < siblingAge }

func (p *probes) begin(probe *grant, now base.Instant) *grant {
	// A program can forget to end a probe.
	p.forget(func(other ownProbe) bool { return now.Since(other.began) > siblingAge+probeWaitLimit })
	p.pending, probe.period = append(p.pending, ownProbe{grant: probe, began: now, endedAt: base.Never}), p
	return probe
}

// coversCall reports whether a call must be taken for one inside a probe.
func (p *probes) coversCall(now base.Instant) bool {
	return p.hidesInnerCalls && slices.ContainsFunc(p.pending, func(probe ownProbe) bool {
		return probe.isRunning() && now.Since(probe.began) < probeWaitLimit
	})
}

// detains reports whether a call that cannot be a probe waits for one. If not, it is rejected.
func (p *probes) detains(askedAt base.Instant, canWait bool) bool {
	if canWait && slices.ContainsFunc(p.pending, func(probe ownProbe) bool { return p.isAwaited(&probe, askedAt) }) {
		return true
	}
	for index := range p.pending {
		if probe := &p.pending[index]; probe.hasSibling(askedAt) {
			probe.hasRejectedSibling = true
		}
	}
	return false
}

func (p *probes) isAwaited(probe *ownProbe, askedAt base.Instant) bool {
	return (p.siblingsWait || probe.isTrial) && probe.hasSibling(askedAt)
}

// passesOverdue reports whether an overdue call passes as the sibling of a probe, and counts it.
func (p *probes) passesOverdue(askedAt base.Instant) bool {
	for index := range p.pending {
		if probe := &p.pending[index]; probe.isRunning() && p.isAwaited(probe, askedAt) && probe.passed < maxOverdue {
			probe.passed++
			return true
		}
	}
	return false
}

// awaitedUntil is the end of the probes of a sibling, plus the time for the answer to their report.
func (p *probes) awaitedUntil(askedAt base.Instant, answer time.Duration) (until base.Instant) {
	for _, probe := range p.pending {
		if probe.hasSibling(askedAt) {
			until = max(until, probe.endedAt.Add(answer))
		}
	}
	return until
}

// find returns nil for a probe that is forgotten.
func (p *probes) find(granted *grant) *ownProbe {
	if index := slices.IndexFunc(p.pending, func(probe ownProbe) bool { return probe.grant == granted }); index >= 0 {
		return &p.pending[index]
	}
	return nil
}

func (p *probes) end(granted *grant, o *outcome.Outcome) {
	p.hidesInnerCalls = p.hidesInnerCalls || o.RejectedInside
	if probe := p.find(granted); probe != nil {
		probe.endedAt = base.Now()
	}
	// No report follows the end of a local probe, or of a slow one.
	if granted.permit == "" || o.WasSlow {
		p.forget(func(probe ownProbe) bool { return probe.grant == granted })
	}
}

func (p *probes) onSent() {
	for index := range p.pending {
		p.pending[index].sent = !p.pending[index].isRunning()
	}
}

// onReported reports whether the answered batch had a probe.
func (p *probes) onReported() bool {
	return p.forget(func(probe ownProbe) bool { return probe.sent })
}

func (p *probes) forget(isOver func(ownProbe) bool) bool {
	before := len(p.pending)
	p.pending = slices.DeleteFunc(p.pending, isOver)
	return len(p.pending) < before
}

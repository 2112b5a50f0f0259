package admission

import (
	"math"
	"slices"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file tracks the running probes of this process, and the calls that begin beside them. See
// "Probes" and "Siblings" in docs/internals/protocol.md.

const (
	// A call that begins before a probe is this old is its sibling.
	siblingAge = 100 * time.Millisecond
	// After this time, siblings are overdue, and an offline breaker admits another probe.
	probeWaitLimit = 30 * time.Second
	// So many overdue siblings of one probe pass without a permit.
	maxOverdue = 8
	// Further siblings wait until their timeout has passed, or for this time if they have none.
	longestSiblingWait = 2 * time.Minute
)

// overdueGrant admits an overdue sibling, whose outcome cannot change the circuit's state. The
// calls inside it pass like those inside a probe, because their rejection would cancel the probe
// too.
var overdueGrant = &grant{epoch: math.MaxUint64}

// probes are those of this process in one half-open period. They need the lock of the Gate.
type probes struct {
	// The probes that run, or whose report has no answer yet.
	pending []ownProbe
	// Siblings wait, because their rejection has been seen to cancel probes.
	siblingsWait bool
	// A probe has failed because its inner call was not recognized. So all calls pass beside a
	// probe.
	hidesInnerCalls bool
}

type ownProbe struct {
	grant *grant
	// endedAt is Never while the probe runs.
	began, endedAt base.Instant
	// How many overdue siblings of the probe were admitted.
	passed int
	// When a sibling was last rejected with an error that no fallback has answered, or 0.
	rejectedAt base.Instant

	isTrial bool
	// The probe has first waited as a sibling. Its caller may give up anyway, which proves nothing.
	hasAwaitedProbe bool
	// Another probe has counted the late round of this one.
	isRoundCounted bool
	// sent says that the outcome of the probe is in a report that has no answer yet.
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

// coversCall reports whether all calls are admitted now as inner calls.
func (p *probes) coversCall(now base.Instant) bool {
	return p.hidesInnerCalls && slices.ContainsFunc(p.pending, func(probe ownProbe) bool {
		return probe.isRunning() && now.Since(probe.began) < probeWaitLimit
	})
}

// detains reports whether a call waits as a sibling. If not, it notes the rejection in its probes.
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

// awaitedUntil is the end of a sibling's last probe, plus the time for the cluster's answer.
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
	// No report is awaited without a permit, and a slow probe was reported when it became slow.
	if granted.permit == "" || o.WasSlow {
		p.forget(func(probe ownProbe) bool { return probe.grant == granted })
	}
}

// onSent notes that a report leaves with the outcomes of the probes that have ended.
func (p *probes) onSent() {
	for index := range p.pending {
		p.pending[index].sent = !p.pending[index].isRunning()
	}
}

// onReported forgets the probes whose report is answered, and reports whether there were any.
func (p *probes) onReported() bool {
	return p.forget(func(probe ownProbe) bool { return probe.sent })
}

func (p *probes) forget(isOver func(ownProbe) bool) bool {
	before := len(p.pending)
	p.pending = slices.DeleteFunc(p.pending, isOver)
	return len(p.pending) < before
}

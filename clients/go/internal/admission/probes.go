package admission

import (
	"math"
	"slices"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file tracks the running probes of this process, and the calls that begin beside them.
// siblings.go decides from cancelled probes whether such calls must wait.
//
// A half-open circuit admits one call as a *probe* of its dependency, and rejects the others. A
// call that begins together with the probe, before that is 100 ms old, is its *sibling*. Some
// programs start several calls as a group, and cancel all of them at the first error. There, the
// rejection of a sibling cancels the probe, so the circuit would never close. The cure is that
// siblings wait for the probe's end, instead of being rejected.
//
// For example, a group starts 3 calls. The first becomes the probe, and succeeds after 80 ms. The
// other two wait until the cluster has answered its report, and then pass the closed circuit.
//
// A probe can hang, so a waiting sibling becomes *overdue* after 30 s, or after a quarter of its
// timeout if that is shorter. The first 8 overdue siblings of a probe are admitted, and their
// outcomes cannot change the circuit's state. The others are rejected when their whole time has
// passed, or after 2 minutes if they have no timeout.
//
// Terms:
//   - permit: the cluster's permission for one probe.
//   - grant: the terms under which a call was admitted: its generation, and its permit if it is a
//     probe.
//   - inner call: a call that begins inside another call of the same circuit, its outer call.
//   - offline breaker: the breaker in this process that decides while the cluster cannot, or during
//     a suspension.
//
// See "Probes" in docs/internals/protocol.md.

const (
	// A call that begins before a probe is this old is its sibling.
	siblingAge = 100 * time.Millisecond
	// After this time, the siblings of a probe are overdue, and an offline breaker admits another
	// probe.
	probeWaitLimit = 30 * time.Second
	// So many overdue siblings of one probe pass without a permit.
	maxOverdue = 8
	// The others wait for their whole time, or for so long if that is unknown.
	longestSiblingWait = 2 * time.Minute
)

// overdueGrant admits an overdue sibling, whose outcome counts only in the circuit's totals. The
// calls inside it pass like those inside a probe, because their rejection would cancel the probe
// too.
var overdueGrant = &grant{epoch: math.MaxUint64}

// probes are the probes of this process in one half-open period. Their methods need the lock of the
// Gate.
type probes struct {
	// The probes that run, or whose report has no answer yet.
	pending []ownProbe
	// Siblings wait, because their rejection has been seen to cancel probes.
	siblingsWait bool
	// A probe has ended with a rejection by its own circuit. So the client has failed to recognize
	// an inner call, and now admits all calls while a probe runs.
	hidesInnerCalls bool
}

// An ownProbe is one probe of this process.
type ownProbe struct {
	grant *grant
	// endedAt is Never while the probe runs.
	began, endedAt base.Instant
	// The overdue siblings of the probe that have passed.
	passed int
	// The last rejection of a sibling that has reached its caller as an error, or 0.
	rejectedAt base.Instant
	// The siblings of this probe wait as an experiment, because several earlier probes were
	// cancelled without a clear cause.
	isTrial bool
	// The probe has waited for another probe, so its caller can be about to give up anyway.
	hasAwaitedProbe bool
	// The unclear cancellation of a parallel probe is counted already, so that of this one is not.
	isRoundCounted bool
	// sent says that the outcome of the probe is in the report that awaits its answer.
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

// coversCall reports whether any call counts as inside a probe now, because of hidesInnerCalls.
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

package admission

import (
	"math"
	"slices"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file tracks the running probes of this process, and the calls that begin beside them. Such
// calls are normally rejected. They wait only after the client has seen their rejection cancel
// probes.
//
// A half-open circuit admits one call as a *probe* of its dependency, and rejects the others.
// Another call of the circuit is a *sibling* of the probe if it begins before the probe has run for
// 100 ms. Some programs start several calls as a group, and cancel all of them at the first error.
// In such a program, the rejection of a sibling cancels the probe, so the circuit would never
// close. The cure is that siblings wait for the probe's end, instead of being rejected.
//
// For example, a group starts 3 calls. The first becomes the probe, and succeeds after 80 ms. The
// other two wait until the client has reported that success and the cluster has answered. The
// circuit is then closed, and admits them.
//
// A probe can hang, so a waiting sibling becomes *overdue* after 30 s, or after a quarter of its
// timeout if that is shorter. The first 8 overdue siblings of a probe are admitted, and their
// outcomes cannot change the circuit's state. Further siblings keep waiting. They are rejected when
// their timeout has passed, or after 2 minutes if they have none.
//
// Terms:
//   - permit: the cluster's permission for one call to test the dependency of a half-open circuit.
//   - grant: the record of an admission. It says in which state of the circuit a call was admitted,
//     and whether the call is a probe.
//   - inner call: a call that begins inside another call of the same circuit, its outer call.
//   - offline breaker: an ordinary breaker in this process. It decides while the cluster cannot,
//     and while the cluster has suspended this client because only its calls fail.
//   - gate: the object that has all that this process knows about one circuit. It admits or rejects
//     the calls of that circuit.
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
	// Further siblings wait until their timeout has passed, or for this time if they have none.
	longestSiblingWait = 2 * time.Minute
)

// overdueGrant admits an overdue sibling, whose outcome cannot change the circuit's state. The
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
	// An inner call of a probe must be admitted, or the probe would always fail. This flag says
	// that a probe has failed because its own circuit rejected such a call. So the client cannot
	// recognize the inner calls of this program, and now admits all calls while a probe runs.
	hidesInnerCalls bool
}

// An ownProbe is one probe of this process.
type ownProbe struct {
	grant *grant
	// endedAt is Never while the probe runs.
	began, endedAt base.Instant
	// How many overdue siblings of the probe were admitted.
	passed int
	// When a sibling was last rejected with an error that no fallback has answered, or 0.
	rejectedAt base.Instant
	// The siblings of this probe wait as an experiment, because several earlier probes were
	// cancelled without a clear cause.
	isTrial bool
	// This call has waited as a sibling before it became a probe. Its caller can be about to give
	// up anyway, so its cancellation proves nothing.
	hasAwaitedProbe bool
	// Cancellations without a clear cause are counted, but only once for all probes that run at the
	// same time. This flag says that another probe has been counted for this one.
	isRoundCounted bool
	// hasRejectedSibling says that a sibling of the probe was rejected. sent says that the outcome
	// of the probe is in a report that has no answer yet.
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

// coversCall reports whether all calls are admitted now as inner calls. That is so while a probe
// runs, for at most 30 s, if hidesInnerCalls is set.
func (p *probes) coversCall(now base.Instant) bool {
	return p.hidesInnerCalls && slices.ContainsFunc(p.pending, func(probe ownProbe) bool {
		return probe.isRunning() && now.Since(probe.began) < probeWaitLimit
	})
}

// detains reports whether a call that has asked at askedAt waits as the sibling of a probe. If not,
// the call is going to be rejected, and detains notes that in the probes whose sibling it is.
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

// awaitedUntil says until when a sibling that has asked at askedAt has a reason to wait. That is
// the end of its last probe, plus the time answer, which the cluster has to answer the report.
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
	// Siblings need not wait for a report in two cases. A probe of the offline breaker has no
	// permit to report. A probe that the policy counts as slow was reported when it became slow.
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

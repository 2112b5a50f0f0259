package admission

import (
	"context"
	"sync/atomic"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file has what the Gate remembers about an admitted call until its end.
//
// Gate.Admit fills a *ticket*, and Gate.End reads it. The circuit can change in between. For
// example, a call is admitted in generation 7, hangs through a whole outage, and fails in
// generation 10. Its ticket still says 7, so the failure cannot open the circuit again. These terms
// of admission are the *grant*, which all ordinary calls of a generation share.
//
// A timeout is not the dependency's fault if this process has used up the time. *Lost time* is the
// call's wait for admission, plus the *stalls* in which the process did not run. For example, a
// call that times out after 2 s counts as a failure after a stall of 300 ms, and is ignored after
// one of 1.2 s.
//
// Terms:
//   - generation: a number that the cluster raises when a circuit changes its state or stops the
//     fleet. A call belongs to the generation that has admitted it.
//   - totals: the counts of all calls of a circuit. An outcome that is reported with generation 0
//     counts only there, and cannot change the state.
//   - probe: a real call that tests whether the dependency is back, while the circuit is half-open.
//   - permit: the cluster's permission for one probe.
//   - slot: one of the running calls that the limit of an adaptive circuit allows.
//   - inner call: a call that begins inside another call of the same circuit, its outer call.

const (
	// Less lost time than this excuses no timeout.
	leastLostTime = 10 * time.Millisecond
	// A timeout is excused if the wait exceeds a tenth of the call, or the wait and the stalls
	// half.
	waitPart, stallPart = 10, 2
)

// A Ticket stands for one admitted call.
type Ticket struct {
	*grant
	timer     timerID
	cohort    *cohort    // nil unless the call counts as running, or sharedSlot.
	outer     *outerCall // nil unless the calls inside this one share its slot or its permit.
	slotOwner *outerCall // nil unless this call shares the slot of another.
	// When the call asked for admission, and when it was admitted or rejected. It has waited in
	// between.
	askedAt, AdmittedAt base.Instant
	// The sum of the stalls of the process at AdmittedAt.
	stalled time.Duration
	// How many calls of the circuit had succeeded in this process at AdmittedAt.
	successes uint64
}

// Context is the context for the work of the call. parent is the one that Admit has got.
func (t *Ticket) Context(parent context.Context) context.Context {
	if t.outer != nil {
		return t.outer
	}
	return parent
}

// IsProbe reports whether the call is a probe that has not ended.
func (t *Ticket) IsProbe() bool { return t.grant != nil && t.probing.Load() }

// NeedsGoroutine reports whether the caller must call MarkGoroutine before the work. The gate then
// recognizes inner calls even if they lack the call's context.
func (t *Ticket) NeedsGoroutine() bool { return t.outer != nil && t.outer.hasGoroutine }

// MarkGoroutine makes the calls of this goroutine inner calls of t, until unmark.
func (t *Ticket) MarkGoroutine() (unmark func()) { return t.outer.markGoroutine() }

// SawSuccess reports whether another call has succeeded since the admission of t. It needs no lock.
func (g *Gate) SawSuccess(t *Ticket) bool { return g.allSuccesses.Load() > t.successes }

// hasLostTime reports whether the wait and the stalls can be why the call has timed out.
func (t *Ticket) hasLostTime(now base.Instant, stalled time.Duration) bool {
	waited := t.AdmittedAt.Since(t.askedAt)
	exceeds := func(lost, part time.Duration) bool { return lost >= leastLostTime && lost > now.Since(t.askedAt)/part }
	return exceeds(waited, waitPart) || exceeds(waited+stalled-t.stalled, stallPart)
}

// start completes the ticket of an admitted call, and times it if the policy counts slow calls. It
// needs the lock.
func (g *Gate) start(ctx context.Context, t *Ticket, granted *grant, outer *outerCall, timeout time.Duration) {
	t.grant = granted
	if g.takeSlot(ctx, t, outer, timeout); t.outer != nil {
		t.outer.hasGoroutine = t.outer.isProbe || (g.view.shedding != nil && g.breaker == nil)
	}
	if g.view.slow != 0 {
		slowAt := t.AdmittedAt.Add(g.view.slow)
		g.checkSlowCallsAt(slowAt)
		t.timer = g.timed.start(granted, slowAt.Add(-t.stalled))
	}
}

// takeSlot counts an admitted call as running, unless it shares the slot of outer. A shared slot
// is not passed on, so that it ends with the call that owns it.
func (g *Gate) takeSlot(ctx context.Context, t *Ticket, outer *outerCall, timeout time.Duration) {
	if outer.sharesSlot() {
		t.cohort, t.slotOwner = sharedSlot, outer
	}
	g.load.begin(ctx, t, timeout)
	if isProbe := t.probing.Load() || t.grant == overdueGrant; isProbe || (t.cohort != nil && t.cohort != sharedSlot) {
		t.outer = &outerCall{Context: ctx, terms: g.terms.Load(), isProbe: isProbe}
	}
}

// A grant says under which terms calls were admitted. These terms never change. Each probe has a
// grant of its own.
type grant struct {
	generation int64
	// The gate raises its epoch when all calls so far stop saying anything about the present, as
	// after a recovery. Calls of an earlier epoch count in the totals only.
	epoch  uint64
	permit string
	// The grant belongs to a probe that has not ended.
	probing atomic.Bool
	// period has the probes of the same half-open period. It is nil for other calls.
	period       *probes
	cancellation cancellation
}

func newProbe(generation int64, epoch uint64, permit string) *grant {
	probe := &grant{generation: generation, epoch: epoch, permit: permit}
	probe.probing.Store(true)
	return probe
}

package admission

import (
	"context"
	"sync/atomic"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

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
	// The call has waited for the client between these. AdmittedAt is also the time of a rejection.
	askedAt, AdmittedAt base.Instant
	// The sum of the stalls of the process at AdmittedAt.
	stalled time.Duration
	// The successes of the gate at AdmittedAt.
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

// NeedsGoroutine reports whether the work of the call must run after MarkGoroutine.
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

// start needs the lock.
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

// A grant says under which terms calls were admitted. They never change. Each probe has its own.
type grant struct {
	generation int64
	// Calls of an earlier epoch count in the totals only. See beginEpoch.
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

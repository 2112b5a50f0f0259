package admission

import (
	"context"
	"sync/atomic"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file has what a Gate remembers about an admitted call until its end. The circuit can change
// in between, so the ticket has a grant with the generation that has admitted the call. See
// "Decide" and "Stalls" in docs/internals/protocol.md.

const (
	// Less lost time than this excuses no timeout.
	leastLostTime = 10 * time.Millisecond
	// The divisors for a tenth and a half of the call's whole time: see hasLostTime.
	waitPart, stallPart = 10, 2
	// A program that only returns queries must not keep its circuit half-open for ever. So this
	// probe in a row with such an end is a success.
	maxUnrunProbes = 3
)

// A Ticket stands for one admitted call.
type Ticket struct {
	*grant
	timer timerID
	// Where the call counts as running: nil, a cohort, or sharedSlot.
	cohort *cohort
	// This call, as its inner calls see it. It is nil unless the call is marked.
	outer *outerCall
	// The outer call whose slot this call uses, or nil.
	slotOwner *outerCall
	// When the call asked for admission, and when it was admitted or rejected.
	askedAt, AdmittedAt base.Instant
	// The sum of the stalls of the process at AdmittedAt.
	stalled time.Duration
	// How many calls of the circuit had succeeded in this process at AdmittedAt.
	successes uint64
	// ClientError is the status of the call's response, if that is a 4xx which counts as a success.
	ClientError int
	// stream is nil until the call has an item or a body.
	stream *stream
	// The call was admitted although the view says that the dependency is down.
	isInOutage bool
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

// NeedsGoroutine reports whether the caller must call MarkGoroutine before the work.
func (t *Ticket) NeedsGoroutine() bool { return t.outer != nil && t.outer.hasGoroutine }

// MarkGoroutine makes the calls of this goroutine inner calls of t, until unmark.
func (t *Ticket) MarkGoroutine() (unmark func()) { return t.outer.markGoroutine() }

// SawSuccess reports whether another call has succeeded since the admission of t. It needs no lock.
func (g *Gate) SawSuccess(t *Ticket) bool { return g.allSuccesses.Load() > t.successes }

// reviewUnrun can make a success of a call whose query has not run. It takes the lock.
func (g *Gate) reviewUnrun(t *Ticket, o *outcome.Outcome) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if t.IsProbe() || g.view.rejection.Down {
		if g.unrunProbes++; g.unrunProbes >= maxUnrunProbes {
			o.Kind = outcome.Succeeded
		}
	}
}

// hasLostTime reports whether the wait and the stalls can be why the call has timed out.
func (t *Ticket) hasLostTime(now base.Instant, stalled time.Duration) bool {
	if s := t.stream; s != nil && s.waitingSince != 0 {
		return stalled-s.stalled > now.Since(s.waitingSince)/stallPart
	}
	waited := t.AdmittedAt.Since(t.askedAt)
	exceeds := func(lost, part time.Duration) bool { return lost >= leastLostTime && lost > now.Since(t.askedAt)/part }
	return exceeds(waited, waitPart) || exceeds(waited+stalled-t.stalled, stallPart)
}

// start completes the ticket of an admitted call, and times it if the policy counts slow calls.
func (g *Gate) start(ctx context.Context, t *Ticket, granted *grant, outer *outerCall, timeout time.Duration) {
	t.grant, t.isInOutage = granted, g.view.rejection.Down
	marks := g.nesting.marks(g.unanswered.Admitted.Add(1)) || g.view.shedding != nil
	g.activate()
	if g.takeSlot(ctx, t, outer, timeout, marks); t.outer != nil {
		t.outer.hasGoroutine = t.outer.isProbe || (g.view.shedding != nil && g.breaker == nil)
	}
	if g.view.slow != 0 {
		slowAt := t.AdmittedAt.Add(g.view.slow)
		g.timed.alarm.RingBy(slowAt)
		t.timer = g.timed.start(granted, slowAt.Add(-t.stalled))
	}
}

// takeSlot counts an admitted call as running, unless it shares the slot of outer. An inner call
// does not pass a shared slot on, so the sharing ends with the slot's owner. marks says whether
// inner calls can find a call with a slot. They can always find a probe.
func (g *Gate) takeSlot(ctx context.Context, t *Ticket, outer *outerCall, timeout time.Duration, marks bool) {
	if outer.sharesSlot() {
		t.cohort, t.slotOwner = sharedSlot, outer
	}
	g.load.begin(ctx, t, timeout)
	if isProbe := t.probing.Load() || t.grant == overdueGrant; isProbe || (marks && t.cohort != nil && t.cohort != sharedSlot) {
		t.outer = g.nesting.mark(ctx, isProbe)
	}
}

// A grant says in which generation and epoch calls were admitted, and with which permit. These
// three fields never change. Each probe has a grant of its own.
type grant struct {
	generation int64
	// The epoch is a counter of the gate. It rises when the calls so far become out of date, as
	// after a recovery of the dependency. Calls of an earlier epoch count in the totals only.
	epoch  uint64
	permit string
	// The grant belongs to a probe that has not ended.
	probing atomic.Bool
	// period has the probes of the same half-open period. It is nil for other calls.
	period *probes
	// When the context of a probe has ended.
	cancellation cancellation
}

func newProbe(generation int64, epoch uint64, permit string) *grant {
	probe := &grant{generation: generation, epoch: epoch, permit: permit}
	probe.probing.Store(true)
	return probe
}

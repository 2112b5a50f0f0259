package admission

import (
	"bytes"
	"context"
	"math"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
)

// This file lets a call pass that begins inside another call of the same circuit. See "Limit" and
// "Probes" in docs/internals/protocol.md.
//
// The client finds the outer call through the context. For code that does not pass its context on,
// it also marks the goroutine of the outer call.

const (
	// An outer call can last for hours, so its inner calls escape the limit only until so many
	// fail.
	maxInnerFailures = 3
	// The value of outerCall.progress after the end of the call.
	outerEnded = 1 << 30
)

// An outerCall is a probe, or a call with a slot of its own. It is also the context.Context that
// the call's function gets, so that inner calls can find it. Each call of an adaptive circuit
// allocates one, so it is kept at 32 bytes.
type outerCall struct {
	context.Context
	terms   *sharingTerms
	isProbe bool
	// Marking a goroutine is slow, so it is done only for a probe, and during shedding.
	hasGoroutine bool
	// The number of inner calls that have failed. When this call ends, it is set to outerEnded.
	progress atomic.Int32
}

// sharingTerms say after how many failed inner calls an outer call stops sharing its slot. All
// outer calls of one generation point to the same terms, so one store changes them for all.
type sharingTerms struct {
	gate        *Gate
	maxFailures atomic.Int32 // 0 after that generation.
}

// renewTerms runs for each new view, with the gate's lock. isDown marks a stop.
func (g *Gate) renewTerms(isNewGeneration, isDown bool) {
	if isNewGeneration {
		g.terms.Swap(&sharingTerms{gate: g}).maxFailures.Store(0)
	}
	if terms := g.terms.Load(); isDown {
		terms.maxFailures.Store(1)
	} else {
		terms.maxFailures.Store(maxInnerFailures)
	}
}

// The value of an outerKey in a context is the innermost *outerCall of that gate.
type outerKey struct{ gate *Gate }

func (o *outerCall) Value(key any) any {
	if key == (outerKey{o.terms.gate}) {
		return o
	}
	return o.Context.Value(key)
}

func (o *outerCall) isRunning() bool { return o != nil && o.progress.Load() < outerEnded }

// sharesSlot reports whether the calls inside o share its slot now. It needs no lock.
func (o *outerCall) sharesSlot() bool {
	return o != nil && o.progress.Load() < o.terms.maxFailures.Load()
}

// nestedGrant admits a call inside a probe. Its epoch is never current, so it changes no state.
var nestedGrant = &grant{epoch: math.MaxUint64}

// markedGoroutines has the outer calls by the ids of the goroutines that run their functions.
type markedGoroutines struct {
	count atomic.Int64
	calls sync.Map
}

// outerOf returns the running call that ctx or this goroutine names, or nil. It prefers a probe.
func (g *Gate) outerOf(ctx context.Context) *outerCall {
	outer, _ := ctx.Value(outerKey{g}).(*outerCall)
	if !outer.isRunning() {
		outer = nil
	}
	if g.goroutines.count.Load() > 0 && (outer == nil || !outer.isProbe) {
		marked, _ := g.goroutines.calls.Load(goroutineID())
		if own, ok := marked.(*outerCall); ok && (own.isProbe || own.sharesSlot()) {
			return own
		}
	}
	return outer
}

// markGoroutine makes the calls of this goroutine a part of o, until unmark.
func (o *outerCall) markGoroutine() (unmark func()) {
	marked, id := &o.terms.gate.goroutines, any(goroutineID())
	marked.count.Add(1)
	before, wasMarked := marked.calls.Swap(id, o)
	return func() {
		if marked.count.Add(-1); wasMarked {
			marked.calls.Store(id, before)
		} else {
			marked.calls.Delete(id)
		}
	}
}

// goroutineID reads the id of this goroutine from a stack trace. That takes microseconds, so it
// runs only while a goroutine of the circuit is marked, or to mark one.
func goroutineID() uint64 {
	var head [40]byte
	text := bytes.TrimPrefix(head[:runtime.Stack(head[:], false)], []byte("goroutine "))
	digits, _, _ := bytes.Cut(text, []byte(" "))
	id, _ := strconv.ParseUint(string(digits), 10, 64) // Each trace begins with this number.
	return id
}

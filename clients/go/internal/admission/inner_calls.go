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
// The client finds the outer call through a mark in its context. For code that does not pass its
// context on, it also marks the goroutine of the outer call.

const (
	// An outer call can last for hours, so its inner calls escape the limit only until so many
	// fail.
	maxInnerFailures = 3
	// The value of outerCall.progress after the end of the call.
	outerEnded = 1 << 30
	// A mark costs an allocation, so a healthy circuit marks only its first calls and a sample of
	// the others. The interval is prime, so that it does not keep hitting the inner calls of a loop.
	firstMarked, markEvery = 64, 61
)

// nesting is what a gate knows about its outer calls. It needs no lock.
type nesting struct {
	// A call has found an outer call, so all calls are marked from now on.
	isKnown atomic.Bool
	// The marked calls that run. While there are none, no call looks for an outer one.
	marked atomic.Int64
	// The outer calls by the ids of the goroutines that run their functions, and their number.
	goroutines     sync.Map
	goroutineCount atomic.Int64
	// Copies from the view, which say whether an outer call still shares its slot.
	generation atomic.Int64
	isDown     atomic.Bool
}

// marks reports whether a healthy circuit marks the call with this number.
func (n *nesting) marks(number uint64) bool {
	return number <= firstMarked || number%markEvery == 0 || n.isKnown.Load()
}

// mark returns the context of a marked call, which needs outerCall.end.
func (n *nesting) mark(ctx context.Context, isProbe bool) *outerCall {
	n.marked.Add(1)
	return &outerCall{Context: ctx, nesting: n, generation: n.generation.Load(), isProbe: isProbe}
}

// An outerCall is a probe, or a marked call with a slot of its own. It is also the context.Context
// that the call's function gets, so that inner calls can find it.
type outerCall struct {
	context.Context
	nesting    *nesting
	generation int64
	isProbe    bool
	// Marking a goroutine is slow, so it is done only for a probe, and during shedding.
	hasGoroutine bool
	// The number of inner calls that have failed. When this call ends, it is set to outerEnded.
	progress atomic.Int32
}

// Value returns the innermost *outerCall of a gate if key is that gate's *nesting.
func (o *outerCall) Value(key any) any {
	if key == o.nesting {
		return o
	}
	return o.Context.Value(key)
}

// end can run more than once.
func (o *outerCall) end() {
	if o.progress.Swap(outerEnded) < outerEnded {
		o.nesting.marked.Add(-1)
	}
}

// sharesSlot reports whether the calls inside o share its slot now. It needs no lock.
func (o *outerCall) sharesSlot() bool {
	if o == nil || o.generation != o.nesting.generation.Load() {
		return false
	}
	failures := o.progress.Load()
	return failures == 0 || (failures < maxInnerFailures && !o.nesting.isDown.Load())
}

// nestedGrant admits a call inside a probe. Its epoch is never current, so it changes no state.
var nestedGrant = &grant{epoch: math.MaxUint64}

// outerOf returns the running call that ctx or this goroutine names, or nil. It prefers a probe.
func (g *Gate) outerOf(ctx context.Context) *outerCall {
	n := &g.nesting
	if n.marked.Load() == 0 {
		return nil
	}
	outer, _ := ctx.Value(n).(*outerCall)
	if outer != nil && outer.progress.Load() >= outerEnded {
		outer = nil
	}
	if n.goroutineCount.Load() > 0 && (outer == nil || !outer.isProbe) {
		marked, _ := n.goroutines.Load(goroutineID())
		if own, ok := marked.(*outerCall); ok && (own.isProbe || own.sharesSlot()) {
			outer = own
		}
	}
	if outer != nil && !n.isKnown.Load() {
		n.isKnown.Store(true)
	}
	return outer
}

// markGoroutine makes the calls of this goroutine a part of o, until unmark.
func (o *outerCall) markGoroutine() (unmark func()) {
	n, id := o.nesting, any(goroutineID())
	n.goroutineCount.Add(1)
	before, wasMarked := n.goroutines.Swap(id, o)
	return func() {
		if n.goroutineCount.Add(-1); wasMarked {
			n.goroutines.Store(id, before)
		} else {
			n.goroutines.Delete(id)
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

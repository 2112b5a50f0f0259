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

// A call inside a probe of the same circuit needs no permit, and one inside a call that counts as
// running needs no slot. If it were rejected, the outer call could never succeed.

const (
	// So many attempts of a loop of retries share the slot of their outer call.
	maxInnerFailures = 3
	outerEnded       = 1 << 30
)

// An outerCall is a probe, or a call with a slot of its own. It is the context of its work. Each
// call of an adaptive circuit allocates one, so it is kept at 32 bytes.
type outerCall struct {
	context.Context
	terms   *sharingTerms
	isProbe bool
	// Whether the goroutine of the call is marked. That is slow, so it needs a probe or shedding.
	hasGoroutine bool
	// The failures of the inner calls, or at least outerEnded after the end of this call.
	progress atomic.Int32
}

// sharingTerms belong to the outer calls of one generation. Such a call can last for hours, and
// must not turn the guard off.
type sharingTerms struct {
	gate        *Gate
	maxFailures atomic.Int32 // 0 after that generation.
}

// renewTerms follows each view, and needs the lock.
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

// Value implements context.Context.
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

// nestedGrant belongs to no epoch, so its calls count in the totals only.
var nestedGrant = &grant{epoch: math.MaxUint64}

// markedGoroutines has the outer calls by the ids of the goroutines that run their functions.
type markedGoroutines struct {
	count atomic.Int64
	calls sync.Map
}

// outerOf returns the call whose context or goroutine the caller has, or nil. A probe comes first.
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

// markGoroutine makes the calls of this goroutine a part of o, until unmark. So a function that
// does not pass its context on is covered, too.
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

// goroutineID takes microseconds, so only marked calls and the calls beside them use it.
func goroutineID() uint64 {
	var head [40]byte
	text := bytes.TrimPrefix(head[:runtime.Stack(head[:], false)], []byte("goroutine "))
	digits, _, _ := bytes.Cut(text, []byte(" "))
	id, _ := strconv.ParseUint(string(digits), 10, 64) // Each trace begins with this number.
	return id
}

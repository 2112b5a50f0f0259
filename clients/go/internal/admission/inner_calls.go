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

// This file lets a call pass that begins inside another call of the same circuit.
//
// Guarded calls can be nested, as when a guarded function uses a guarded HTTP client of the same
// circuit. The nested call is an *inner call*, and the call around it is its *outer call*. An
// adaptive circuit can limit how many calls run at a time, and each running call takes one *slot*.
// With a limit of 1, the outer call would take the only slot, and then fail because its inner call
// is rejected. So an inner call shares the slot of its outer call.
//
// An outer call can last for hours, as a batch job does, and its inner calls must not escape the
// limit for so long. So the sharing ends after 3 failed inner calls. While the circuit has
// *stopped* the fleet (it rejects nearly all calls, because the dependency is down), one failed
// inner call ends it. The sharing also ends when the circuit's *generation* changes. That is a
// number which the cluster raises at each change of the state, and at each stop.
//
// The same problem arises inside a *probe*, the one call with which a half-open circuit tests its
// dependency. A probe needs the cluster's permission, which its inner call would not get. So a call
// inside a probe is admitted without one.
//
// The client finds the outer call through the context. For code that does not pass its context on,
// it also marks the goroutine of the outer call.
//
// Terms:
//   - gate: the object that has all that this process knows about one circuit. It admits or rejects
//     the calls of that circuit.
//   - view: what a node of the cluster tells this client about a circuit: whether to admit calls,
//     and when to report them.
//   - grant: the record of an admission. It says in which state of the circuit a call was admitted,
//     and whether the call is a probe.
//
// See "Limit" and "Probes" in docs/internals/protocol.md.

const (
	// After so many failed inner calls, an outer call stops sharing its slot.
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
	// Whether the goroutine of the call is marked. Marking is slow, so it is done only for a probe,
	// and while an adaptive circuit rejects a part of its calls.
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

// renewTerms runs for each new view of the cluster, and needs the gate's lock. isDown says that the
// circuit has stopped the fleet.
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

// nestedGrant admits a call inside a probe. The gate lets an outcome change the state only if the
// field epoch of its grant equals the gate's current one. This epoch never does, so the outcome
// counts only in the circuit's statistics.
var nestedGrant = &grant{epoch: math.MaxUint64}

// markedGoroutines has the outer calls by the ids of the goroutines that run their functions.
type markedGoroutines struct {
	count atomic.Int64
	calls sync.Map
}

// outerOf returns the running call inside which a new call begins, or nil. It looks in ctx and at
// the mark of this goroutine. If these name different calls, it prefers a probe.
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

// goroutineID reads the id of this goroutine from a stack trace. That takes microseconds, so it
// runs only while a goroutine of the circuit is marked, or to mark one.
func goroutineID() uint64 {
	var head [40]byte
	text := bytes.TrimPrefix(head[:runtime.Stack(head[:], false)], []byte("goroutine "))
	digits, _, _ := bytes.Cut(text, []byte(" "))
	id, _ := strconv.ParseUint(string(digits), 10, 64) // Each trace begins with this number.
	return id
}

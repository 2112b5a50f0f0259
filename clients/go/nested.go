package brama

import (
	"bytes"
	"context"
	"math"
	"runtime"
	"slices"
	"strconv"
)

// A call inside a probe of the same circuit needs no permit. If it were rejected, the probe could
// never succeed.

// The value of a probeKey in a context is the grant of a probe.
type probeKey struct{ gate *gate }

// nestedGrant belongs to no epoch, so its calls count in the totals only.
var nestedGrant = &grant{epoch: math.MaxUint64}

// isInsideProbe reports whether the caller has the context or the goroutine of a running probe.
func (g *gate) isInsideProbe(ctx context.Context) bool {
	if probe, ok := ctx.Value(probeKey{g}).(*grant); ok && probe.probing.Load() {
		return true
	}
	goroutines := g.probeGoroutines.Load()
	return goroutines != nil && slices.Contains(*goroutines, goroutineID())
}

// markGoroutine makes the calls of this goroutine a part of its probe, until unmark. So a function
// that does not pass its context on is covered, too.
func (g *gate) markGoroutine() (unmark func()) {
	id := goroutineID()
	g.changeProbeGoroutines(func(ids []uint64) []uint64 { return append(ids, id) })
	return func() {
		g.changeProbeGoroutines(func(ids []uint64) []uint64 {
			return slices.DeleteFunc(ids, func(other uint64) bool { return other == id })
		})
	}
}

func (g *gate) changeProbeGoroutines(change func([]uint64) []uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	var ids []uint64
	if before := g.probeGoroutines.Load(); before != nil {
		ids = slices.Clone(*before)
	}
	if ids = change(ids); len(ids) > 0 {
		g.probeGoroutines.Store(&ids)
	} else {
		g.probeGoroutines.Store(nil)
	}
}

// goroutineID takes microseconds, so only the calls beside a probe of this process use it.
func goroutineID() uint64 {
	var head [40]byte
	text := bytes.TrimPrefix(head[:runtime.Stack(head[:], false)], []byte("goroutine "))
	digits, _, _ := bytes.Cut(text, []byte(" "))
	id, _ := strconv.ParseUint(string(digits), 10, 64) // Each trace begins with this number.
	return id
}

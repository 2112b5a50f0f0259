package brama

import (
	"log/slog"
	"reflect"
	"sync"
	"sync/atomic"
)

const (
	maxUnseenWarnings = 64
	// The kinds that a stream, a query or a response can have, as bits.
	unseenKinds = 1<<reflect.Pointer | 1<<reflect.Func | 1<<reflect.Chan
)

// resultTypes are the types that guarded calls have returned, and so at most those of the program.
type resultTypes struct {
	all      sync.Map
	warnings atomic.Int64
}

// A resultType says whether its values can hide a failure from the client.
type resultType struct {
	of      reflect.Type
	warning string
	applies func(result any) bool
	// It is false for a harmless type, and after the warning.
	canWarn atomic.Bool
}

func (r *resultTypes) get(t reflect.Type, warns bool) *resultType {
	known, ok := r.all.Load(t)
	if !ok {
		added := &resultType{of: t}
		added.warning, added.applies = unseenWorkOf(t)
		added.canWarn.Store(warns && added.applies != nil)
		known, _ = r.all.LoadOrStore(t, added)
	}
	return known.(*resultType)
}

// checkedTypes are the first result types of one circuit. They save the look-up in the map.
type checkedTypes [4]atomic.Pointer[resultType]

func (c *checkedTypes) find(t reflect.Type) *resultType {
	for index := range c {
		if known := c[index].Load(); known != nil && known.of == t {
			return known
		}
	}
	return nil
}

func (c *checkedTypes) add(t *resultType) {
	for index := range c {
		if c[index].Load() == nil {
			c[index].Store(t)
			return
		}
	}
}

// checkResult warns once for each type that hides work. t is nil if the circuit does not know it.
func (g *gate) checkResult(t *resultType, result any) {
	c := g.client
	if t == nil {
		t = c.results.get(reflect.TypeOf(result), c.config.WarnUnseen != Off)
		g.results.add(t)
	}
	if t.canWarn.Load() && t.applies(result) && t.canWarn.Swap(false) && c.results.warnings.Add(1) <= maxUnseenWarnings {
		c.log(slog.LevelWarn, t.warning+" BRAMA_WARN_UNSEEN=false turns this warning off",
			"circuit", g.name.String(), "type", t.of.String())
	}
}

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

// unseen warns of results that can hide a failure from the client. It knows the types that guarded
// calls have returned, and so at most those of the program.
type unseen struct {
	log      *clientLog
	warns    bool
	types    sync.Map
	warnings atomic.Int64
}

// newUnseen returns a value that writes nothing unless warns is set.
func newUnseen(log *clientLog, warns bool) *unseen { return &unseen{log: log, warns: warns} }

// canHideWork reports whether a stream, a query or a response can have the kind of t.
func canHideWork(t reflect.Type) bool { return t != nil && unseenKinds>>t.Kind()&1 != 0 }

// A resultType says whether its values can hide a failure from the client.
type resultType struct {
	of      reflect.Type
	warning string
	applies func(result any) bool
	// It is false for a harmless type, and after the warning.
	canWarn atomic.Bool
}

func (u *unseen) get(t reflect.Type) *resultType {
	known, ok := u.types.Load(t)
	if !ok {
		added := &resultType{of: t}
		added.warning, added.applies = unseenWorkOf(t)
		added.canWarn.Store(u.warns && added.applies != nil)
		known, _ = u.types.LoadOrStore(t, added)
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

// isHarmless reports whether the circuit knows that no result of this type causes a warning.
func (c *checkedTypes) isHarmless(t reflect.Type) bool {
	known := c.find(t)
	return known != nil && !known.canWarn.Load()
}

func (c *checkedTypes) add(t *resultType) {
	for index := range c {
		if c[index].Load() == nil {
			c[index].Store(t)
			return
		}
	}
}

// check warns once for each type that hides work. checked belongs to the circuit.
func (u *unseen) check(circuit name, checked *checkedTypes, result any) {
	t := checked.find(reflect.TypeOf(result))
	if t == nil {
		t = u.get(reflect.TypeOf(result))
		checked.add(t)
	}
	if t.canWarn.Load() && t.applies(result) && t.canWarn.Swap(false) && u.warnings.Add(1) <= maxUnseenWarnings {
		u.log.write(slog.LevelWarn, t.warning+" BRAMA_WARN_UNSEEN=false turns this warning off",
			"circuit", circuit.String(), "type", t.of.String())
	}
}

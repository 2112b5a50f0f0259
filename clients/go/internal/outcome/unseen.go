package outcome

import (
	"log/slog"
	"net/http"
	"reflect"
	"sync"
	"sync/atomic"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file warns when guarded work returns a stream or a query that has not run yet. The real work
// then happens after the call has ended, so the circuit would never see its failures.

const (
	maxUnseenWarnings = 64
	// The kinds that a stream, a query or a response can have, as bits.
	unseenKinds = 1<<reflect.Pointer | 1<<reflect.Func | 1<<reflect.Chan
)

// Unseen examines results that can hide a failure from the client. It knows the types that guarded
// calls have returned, and so at most those of the program.
type Unseen struct {
	log      *base.Log
	warns    bool
	types    sync.Map
	warnings atomic.Int64
}

// NewUnseen returns a value that writes nothing unless warns is set.
func NewUnseen(log *base.Log, warns bool) *Unseen { return &Unseen{log: log, warns: warns} }

// CanHideWork reports whether a stream, a query or a response can have the kind of t.
func CanHideWork(t reflect.Type) bool { return t != nil && unseenKinds>>t.Kind()&1 != 0 }

// A resultType says whether its values can hide a failure from the client.
type resultType struct {
	of      reflect.Type
	warning string
	applies func(result any) bool
	// response is nil unless the type is a response.
	response func(result any) *http.Response
	// canWarn is false for a harmless type, and after the warning.
	canWarn atomic.Bool
}

func (u *Unseen) get(t reflect.Type) *resultType {
	known, ok := u.types.Load(t)
	if !ok {
		added := &resultType{of: t}
		added.warning, added.applies = unseenWorkOf(t)
		if added.applies == nil && t.Kind() == reflect.Pointer && t.Elem().Kind() == reflect.Struct {
			added.response = responseReaderOf(t)
		}
		added.canWarn.Store(u.warns && added.applies != nil)
		known, _ = u.types.LoadOrStore(t, added)
	}
	return known.(*resultType)
}

// CheckedTypes are the first result types of one circuit. They save the look-up in the map.
type CheckedTypes [4]atomic.Pointer[resultType]

func (c *CheckedTypes) find(t reflect.Type) *resultType {
	for index := range c {
		if known := c[index].Load(); known != nil && known.of == t {
			return known
		}
	}
	return nil
}

// IsHarmless reports whether the circuit knows that each result of this type is a plain success.
func (c *CheckedTypes) IsHarmless(t reflect.Type) bool {
	known := c.find(t)
	return known != nil && known.response == nil && known.warning != queryWarning && !known.canWarn.Load()
}

func (c *CheckedTypes) add(t *resultType) {
	for index := range c {
		if c[index].Load() == nil {
			c[index].Store(t)
			return
		}
	}
}

// Check returns the result as a response, or says that it is a query that has not run. It warns
// once for each type that hides work. checked belongs to the circuit.
func (u *Unseen) Check(circuit base.Name, checked *CheckedTypes, result any) (response *http.Response, isUnrun bool) {
	t := checked.find(reflect.TypeOf(result))
	if t == nil {
		t = u.get(reflect.TypeOf(result))
		checked.add(t)
	}
	if t.response != nil {
		return t.response(result), false
	}
	hidesWork := t.applies != nil && t.applies(result)
	if hidesWork && t.canWarn.Swap(false) && u.warnings.Add(1) <= maxUnseenWarnings {
		u.log.Write(slog.LevelWarn, t.warning+" BRAMA_WARN_UNSEEN=false turns this warning off",
			"circuit", circuit.String(), "type", t.of.String())
	}
	return nil, hidesWork && t.warning == queryWarning
}

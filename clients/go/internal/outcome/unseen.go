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

// A FirstType remembers the first result type of a circuit. Most circuits have no other, so this
// saves them the look-up in the map.
type FirstType struct{ known atomic.Pointer[resultType] }

func (u *Unseen) find(first *FirstType, t reflect.Type) *resultType {
	known := first.known.Load()
	if known == nil {
		first.known.Store(u.get(t))
	} else if known.of == t {
		return known
	}
	return u.get(t)
}

// IsHarmless reports whether each result of this type is a plain success.
func (u *Unseen) IsHarmless(first *FirstType, t reflect.Type) bool {
	known := u.find(first, t)
	return known.response == nil && known.warning != queryWarning && !known.canWarn.Load()
}

// Check returns the result as a response, or says that it is a query that has not run. It warns
// once for each type that hides work. first belongs to the circuit.
func (u *Unseen) Check(circuit base.Name, first *FirstType, result any) (response *http.Response, isUnrun bool) {
	t := u.find(first, reflect.TypeOf(result))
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

package brama

import (
	"log/slog"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
)

const (
	maxUnseenWarnings = 64
	// The kinds that a stream can have, as bits.
	streamKinds = 1<<reflect.Pointer | 1<<reflect.Func | 1<<reflect.Chan
)

// resultTypes are the types that guarded calls have returned, and so at most those of the program.
type resultTypes struct {
	all      sync.Map
	warnings atomic.Int64
}

// checkedTypes are the first result types of one circuit. They save the look-up in the map.
type checkedTypes [4]atomic.Pointer[reflect.Type]

func (c *checkedTypes) has(t reflect.Type) bool {
	for index := range c {
		if known := c[index].Load(); known != nil && *known == t {
			return true
		}
	}
	return false
}

func (c *checkedTypes) add(t reflect.Type) {
	for index := range c {
		if c[index].Load() == nil {
			known := t
			c[index].Store(&known)
			return
		}
	}
}

// checkResult warns once for each type of a stream, because the client cannot see how that ends.
func (g *gate) checkResult(t reflect.Type) {
	c := g.client
	if g.results.add(t); c.config.WarnUnseen == Off {
		return
	}
	if _, isKnown := c.results.all.LoadOrStore(t, nil); !isKnown && isStream(t) && c.results.warnings.Add(1) <= maxUnseenWarnings {
		c.log(slog.LevelWarn, "a guarded call returns a stream and counts as a success, however the stream ends. "+
			"Read it inside the call, or use Allow and call Done at its end. BRAMA_WARN_UNSEEN=false turns this warning off",
			"circuit", g.name.String(), "type", t.String())
	}
}

// isStream gives MethodByName only constants, for the reason that addGetters states.
func isStream(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Chan:
		return t.ChanDir() == reflect.RecvDir
	case reflect.Func:
		// An iterator that yields no errors has none to hide.
		return t.CanSeq2() && t.In(0).In(1) == reflect.TypeFor[error]()
	}
	has := func(_ reflect.Method, exists bool) bool { return exists }
	if getter, ok := t.MethodByName("GetStream"); ok && getter.Type.NumOut() == 1 {
		return has(getter.Type.Out(0).MethodByName("Events")) // The event streams of AWS.
	}
	receives := has(t.MethodByName("Recv")) || has(t.MethodByName("Receive")) ||
		(has(t.MethodByName("Next")) && has(t.MethodByName("Close")))
	return (receives && strings.Contains(plainTypeName(t), "Stream")) || has(t.MethodByName("CloseSend"))
}

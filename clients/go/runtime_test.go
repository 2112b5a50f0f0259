package brama

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

// unwatched is a runtime that has not started, with a gate that is offline. It has no node.
func unwatched() (*clientRuntime, *gate) {
	rt := newRuntime(runtimeOptions{
		Settings: &clientSettings{OnUnreachable: unreachableLocal, ReportInterval: time.Minute},
		Log:      newLog(silent, func(err error) error { return err }),
		NewError: func(gateRejection) error { return errBoom },
	})
	declared := registration{OfflineRules: func(defaults offlineRules) offlineRules { return defaults }}
	g := newGate(&rt.environment, name{Identifier: "pay"}, declared, func(_, _ circuitState, _ string) {})
	rt.gates[g.Name()] = g
	return rt, g
}

// A codedError has the most codes that a report takes.
type codedError struct{ Code, Reason, Type, Status string }

func (codedError) Error() string { return "an error" }

func TestTheFactsOfLargeGroupsFitIntoARequest(t *testing.T) {
	rt, g := unwatched()
	g.onView(&circuitView{Admit: admitAll, State: stateClosed, Generation: 1}, true)
	g.setOfflineAt(never)
	rules := classifier{Settings: rt.settings}
	for number := range 600 {
		var members []error
		for member := range 8 {
			code := fmt.Sprintf("%031d%031d", number, member)
			members = append(members, codedError{"a" + code, "b" + code, "c" + code, "d" + code})
		}
		var call ticket
		must(t, g.admit(background, &call, 0))
		g.end(&call, rules.classify(background, errors.Join(members...), endedCall{}))
	}
	b, _ := rt.reporter.take([]*gate{g}, nil)
	items := b.request.Items
	equal(t, len(encode(b.request)) < 1<<20, true)
	equal(t, len(items[0].Facts), 16)
	equal(t, len(items[0].Facts[0].Members), 8)
	equal(t, len(items[len(items)-2].Facts), 0)
}

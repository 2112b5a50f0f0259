package session

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// unwatched is a runtime that has not started, with a gate that is offline. It has no node.
func unwatched() (*Runtime, *admission.Gate) {
	rt := NewRuntime(Options{
		Settings: &base.Settings{OnUnreachable: base.UnreachableLocal, ReportInterval: time.Minute},
		Logger:   silent, PublicError: func(err error) error { return err },
		NewError: func(admission.Rejection) error { return errBoom },
	})
	declared := admission.Registration{OfflineRules: func(defaults admission.OfflineRules) admission.OfflineRules { return defaults }}
	g := admission.NewGate(&rt.environment, base.Name{Identifier: "pay"}, declared, func(_, _ base.State, _ string) {})
	rt.gates[g.Name()] = g
	return rt, g
}

// A codedError has the most codes that a report takes.
type codedError struct{ Code, Reason, Type, Status string }

func (codedError) Error() string { return "an error" }

func TestTheFactsOfLargeGroupsFitIntoARequest(t *testing.T) {
	rt, g := unwatched()
	g.OnView(&base.CircuitView{Admit: base.AdmitAll, State: base.StateClosed, Generation: 1}, true)
	g.SetOfflineAt(base.Never)
	rules := outcome.Classifier{Settings: rt.settings}
	for number := range 600 {
		var members []error
		for member := range 8 {
			code := fmt.Sprintf("%031d%031d", number, member)
			members = append(members, codedError{"a" + code, "b" + code, "c" + code, "d" + code})
		}
		var call admission.Ticket
		must(t, g.Admit(background, &call, 0))
		g.End(&call, new(rules.Classify(background, errors.Join(members...), outcome.EndedCall{})))
	}
	b, _ := rt.reporter.take([]*admission.Gate{g}, nil)
	items := b.request.Items
	equal(t, len(base.Encode(b.request)) < 1<<20, true)
	equal(t, len(items[0].Facts), 16)
	equal(t, len(items[0].Facts[0].Members), 8)
	equal(t, len(items[len(items)-2].Facts), 0)
}

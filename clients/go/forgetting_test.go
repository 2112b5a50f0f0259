package brama

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

func TestAForgottenCircuitLosesNoOutcomeAndStillWorks(t *testing.T) {
	config, scope := clusterConfig(t), base.RandomID()
	var hooked *Circuit
	config.OnCall = func(circuit *Circuit, _ Outcome, _ time.Duration) { hooked = circuit }
	client, operator := newClient(t, config), newClient(t, clusterConfig(t))
	client.maxCircuits = 20
	changes := make(chan State, 10)
	kept := client.MustCircuit(Settings{Name: "kept", Scope: scope, Policy: Policy{MaxAttempts: 2}})
	heard := client.MustCircuit(Settings{Name: "heard", Scope: scope, OnStateChange: func(_ string, _, to State) { changes <- to }})
	late, err := kept.Allow(background)
	must(t, err)
	const names = 100
	for index := range names {
		must(t, client.MustCircuit(Settings{Name: fmt.Sprint(index), Scope: scope}).Do(background, succeed))
	}
	equal(t, len(client.circuits) <= 20 && kept.gate.IsForgotten() && !heard.gate.IsForgotten(), true)
	late.Done(nil)
	must(t, client.Flush(background))
	ofOperator := func(name string) *Circuit { return operator.MustCircuit(Settings{Name: name, Scope: scope}) }
	for index := range names {
		equal(t, status(t, ofOperator(fmt.Sprint(index))).Totals, Totals{Successes: 1})
	}
	equal(t, status(t, ofOperator("kept")).Totals, Totals{Successes: 1})

	// Both the circuit that has stayed and the one that returns get views.
	must(t, kept.Do(background, succeed))
	equal(t, hooked, kept)
	for _, circuit := range []*Circuit{heard, kept} {
		must(t, ofOperator(circuit.Name()).Open(background, "", Never))
		eventually(t, "the opening", func() bool { return circuit.State() == StateOpen })
	}
	equal(t, receive(t, changes), StateOpen)
	equal(t, client.Health().Dropped, 0)
}

func TestGoroutinesDoNotGrowWithTheNames(t *testing.T) {
	config := unreachableConfig(t)
	config.UnreachableAfter = time.Millisecond
	client, before := newClient(t, config), runtime.NumGoroutine()
	kept := client.MustCircuit(Settings{Name: "kept", Policy: Policy{MaxAttempts: 2}})
	for index := range 4 * maxCircuits {
		client.MustCircuit(Settings{Name: fmt.Sprint(index)})
	}
	equal(t, len(client.circuits) <= maxCircuits, true)
	eventually(t, "the end of the old watchers", func() bool { return runtime.NumGoroutine() <= before+30 })

	// A declaration without a policy does not take it from the circuit that the program keeps.
	client.MustCircuit(Settings{Name: "kept"})
	kept.Do(background, fail)
	kept.Do(background, fail)
	equal(t, kept.State(), StateOpen)
}

package brama

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

func loggingTo(log *lockedBuffer, config Config) Config {
	config.Logger = slog.New(slog.NewTextHandler(log, nil))
	return config
}

func TestAStatusASubscriptionAndTheLogTellTheStopOfAnAdaptiveCircuit(t *testing.T) {
	var log lockedBuffer
	circuit := connectedWith(t, loggingTo(&log, clusterConfig(t)), Settings{Policy: Policy{Adaptive: On, MaxAttempts: Off}})
	conditions := make(chan Condition, 100)
	filter := Filter{Circuits: []*Circuit{circuit}, Types: []string{"condition_change"}}
	_, err := circuit.client.Subscribe(background, filter, func(event Event) { conditions <- event.Condition })
	must(t, err)
	callUntil := func(work func(context.Context) error, condition Condition) {
		eventually(t, string(condition), func() bool {
			circuit.Do(background, work)
			return len(conditions) > 0 && <-conditions == condition
		})
	}
	callUntil(fail, ConditionDown)
	eventually(t, "a rejection", func() bool {
		rejected, ok := circuit.Do(background, fail).(*RejectedError)
		return ok && rejected.Cause == CauseShedding && rejected.Reason == "error"
	})
	equal(t, status(t, circuit).Condition, ConditionDown)
	equal(t, circuit.State(), StateClosed)
	callUntil(succeed, ConditionHealthy)
	eventually(t, "the end", func() bool { return strings.Contains(log.String(), "admits calls again") })
	equal(t, strings.Contains(log.String(), "rejects calls (shedding): the dependency"), true)
	equal(t, strings.Contains(log.String(), "The last failure of this process: boom"), true)
}

func TestAStandaloneClientHasConditionsAndCauses(t *testing.T) {
	circuit, conditions := standalone(t, Settings{}), make(chan Condition, 10)
	_, err := circuit.client.Subscribe(background, Filter{Types: []string{"condition_change"}}, func(event Event) {
		conditions <- event.Condition
	})
	must(t, err)
	must(t, circuit.Open(background, "test", time.Millisecond))
	eventually(t, "the expiry", func() bool { return circuit.State() == StateHalfOpen })
	probe, err := circuit.Allow(background)
	must(t, err)
	equal(t, circuit.Do(background, succeed).(*RejectedError).Cause, CauseHalfOpen)
	equal(t, status(t, circuit).Condition, ConditionDown)
	probe.Done(nil)
	equal(t, [2]Condition{receive(t, conditions), receive(t, conditions)}, [2]Condition{ConditionDown, ConditionHealthy})
}

func TestTheLogLearnsTheEndOfARampWithoutACall(t *testing.T) {
	var log lockedBuffer
	circuit := connectedWith(t, loggingTo(&log, clusterConfig(t)), Settings{})
	view := base.CircuitView{Admit: base.AdmitNone, State: base.StateOpen, Revision: 1 << 40}
	circuit.gate.OnView(&view, true)
	matches(t, circuit.Do(background, succeed), ErrOpenState)
	view.Admit, view.State, view.Ramp.Total = base.AdmitAll, base.StateClosed, 50
	circuit.gate.OnView(&view, true)
	eventually(t, "the end", func() bool { return strings.Contains(log.String(), "admits calls again") })
}

package brama

import (
	"testing"
	"time"
)

func TestAnEventHasItsSubtypeAndTheReplicatedCondition(t *testing.T) {
	policy := Policy{RampDuration: time.Hour}
	circuit, events := connected(t, Settings{Policy: policy}), make(chan Event, 64)
	filter := Filter{Circuits: []*Circuit{circuit}, Types: []string{"condition_updated"}}
	_, err := circuit.client.Subscribe(background, filter, func(event Event) { events <- event })
	must(t, err)
	circuit.Do(background, fail)
	equal(t, status(t, circuit).ReplicatedCondition, ConditionHealthy)
	must(t, circuit.Open(background, "", time.Millisecond))
	eventually(t, "the ramp", func() bool {
		circuit.Do(background, succeed)
		return len(events) > 0
	})
	event := receive(t, events)
	equal(t, event.Type, "condition_updated")
	equal(t, event.Subtype, "condition_updated")
	equal(t, event.Condition, ConditionLimited)
}

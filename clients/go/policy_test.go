package brama

import (
	"log/slog"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/transport"
)

func TestThePolicyHasTheOptionsOfTheNodesSchema(t *testing.T) {
	var document struct {
		Components struct {
			Schemas map[string]struct{ Properties base.Object }
		}
	}
	client := newClient(t, clusterConfig(t))
	must(t, client.runtime.Call(background, client.MustCircuit(Settings{Name: "start"}).gate, transport.Request{Method: http.MethodGet, Path: "/openapi.json", Repeatable: true}, &document))
	schema, own := document.Components.Schemas["Policy"].Properties, map[string]bool{}
	examples := map[string]any{
		"int": 1, "float64": 1.0, "Duration": time.Second, "Switch": On, "State": StateOpen, "": map[string]int{"503": 1},
	}
	for index, field := range reflect.VisibleFields(reflect.TypeFor[Policy]()) {
		var policy Policy
		reflect.ValueOf(&policy).Elem().Field(index).Set(reflect.ValueOf(examples[field.Type.Name()]))
		encoded, err := policy.encode()
		must(t, err)
		equal(t, len(encoded), 1)
		for option := range encoded {
			if own[option] = true; schema[option] == nil {
				t.Errorf("the node lacks the option %s", option)
			}
		}
	}
	delete(schema, "background_services") // Operators set it.
	for option := range schema {
		if !own[option] {
			t.Errorf("the client lacks the option %s", option)
		}
	}
}

func TestAStandaloneClientWarnsOnceOfEachOptionThatItIgnores(t *testing.T) {
	var log lockedBuffer
	client := newClient(t, Config{Standalone: true, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	for _, circuit := range []string{"a", "a", "b"} {
		client.MustCircuit(Settings{Name: circuit, Policy: Policy{
			MaxAttempts: 2, Window: time.Second, SlowCallDuration: Off, HalfOpenSuccesses: 2, Adaptive: On,
		}})
	}
	lines := strings.Split(strings.TrimSpace(log.String()), "\n")
	equal(t, len(lines), 2)
	equal(t, strings.Contains(lines[0], "option=adaptive") && strings.Contains(lines[1], "option=half_open_successes"), true)
}

func TestASuccessThatCompletesTheRateIsReportedAtOnce(t *testing.T) {
	config := clusterConfig(t)
	config.ReportInterval = time.Minute
	circuit := connectedWith(t, config, Settings{Policy: Policy{MaxAttempts: Off, FailureRateThreshold: 0.5, MinimumCalls: 4, Window: time.Hour}})
	planned := func() base.Instant { return ofGate[base.Instant](circuit, "rateReportAt") }
	circuit.Do(background, fail)
	circuit.Do(background, fail)
	circuit.Do(background, succeed)
	equal(t, planned(), 0)
	circuit.Do(background, succeed)
	equal(t, planned() != 0, true)
}

func TestTheDeclaredPolicyGivesTheOfflineRulesThatANodeSends(t *testing.T) {
	defaults := ofGate[admission.OfflineRules](standalone(t, Settings{}), "view", "offline")
	for _, policy := range []Policy{
		{Adaptive: On, FailureCountThreshold: 3}, {Adaptive: On, Expiry: time.Second}, {Adaptive: On, Expiry: Never, MaxAttempts: Off},
		{ProgressiveExpiry: On, InitialExpiry: 2 * time.Second}, {ProgressiveExpiry: On, MaxExpiry: 9 * time.Second},
	} {
		sent := ofGate[admission.OfflineRules](connected(t, Settings{Policy: policy}), "view", "offline")
		equal(t, policy.offlineRules(defaults, false), sent)
	}
}

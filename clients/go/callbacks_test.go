package brama

import (
	"context"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

func TestEachListenerIsCalledAlsoAfterAGoexit(t *testing.T) {
	client, heard := newClient(t, Config{Standalone: true}), make(chan string, 10)
	circuit := client.MustCircuit(Settings{Name: "pay", OnStateChange: func(_ string, _, to State) {
		heard <- "first " + to.String()
		runtime.Goexit()
	}})
	// As a declaration for each request does.
	for _, label := range []string{"replaced ", "second "} {
		client.MustCircuit(Settings{Name: "pay", OnStateChange: func(_ string, _, to State) { heard <- label + to.String() }})
	}
	must(t, circuit.Open(background, "", Never))
	must(t, circuit.Reset(background, ""))
	for _, expected := range []string{"first open", "second open", "first closed", "second closed"} {
		equal(t, receive(t, heard), expected)
	}
}

func TestOnCallFollowsTheOutcomeAndCannotFailACall(t *testing.T) {
	var log lockedBuffer
	var seen []string
	client := newClient(t, Config{
		Standalone: true, Logger: slog.New(slog.NewTextHandler(&log, nil)),
		OnCall: func(circuit *Circuit, outcome Outcome, _ time.Duration) {
			seen = append(seen, string(outcome)+" "+circuit.State().String())
			panic("bang")
		},
	})
	circuit := client.MustCircuit(Settings{Name: "pay", Policy: Policy{MaxAttempts: 1, Classes: map[string]int{"404": Ignored}}})
	must(t, circuit.Do(background, succeed))
	circuit.Do(background, func(context.Context) error { return &StatusError{404} })
	matches(t, circuit.Do(background, fail), errBoom)
	matches(t, circuit.Do(background, fail), ErrOpenState)
	equal(t, strings.Join(seen, ", "), "success closed, ignored closed, failure open, rejected open")
	equal(t, strings.Count(log.String(), "panic=bang"), 4)
}

// A blockedWriter takes nothing until it is closed.
type blockedWriter chan struct{}

func (w blockedWriter) Write(data []byte) (int, error) {
	<-w
	return len(data), nil
}

func TestNoReportWaitsForTheProgramsCode(t *testing.T) {
	config, blocked := clusterConfig(t), make(blockedWriter)
	defer close(blocked)
	config.Logger = slog.New(slog.NewTextHandler(blocked, nil))
	config.OnConnectivity = func(bool) { <-blocked }
	client := newClient(t, config)
	// The cluster refuses this circuit, and the client logs that.
	must(t, client.MustCircuit(Settings{Name: base.RandomID(), Policy: Policy{MinReporters: 1000}}).Do(background, succeed))
	circuit := client.MustCircuit(Settings{Name: base.RandomID()})
	must(t, circuit.Do(background, succeed))
	equal(t, status(t, circuit).Totals, Totals{Successes: 1})
}

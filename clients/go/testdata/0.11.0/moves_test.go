package brama

// The private names that the tests of 0.11.0 use: see moves.sed.

import (
	"context"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
	"brama.example/brama.git/clients/go/internal/transport"
)

type (
	circuitView   = base.CircuitView
	endpoint      = transport.Endpoint
	failure       = outcome.Failure
	failureFacts  = base.FailureFacts
	instant       = base.Instant
	object        = base.Object
	offlineRules  = admission.OfflineRules
	reporting     = base.Reporting
	request       = transport.Request
	shedding      = base.Shedding
	viewLimit     = base.ViewLimit
	viewRejection = base.ViewRejection
	viewState     = base.State
)

const (
	admitAll, admitNone, never = base.AdmitAll, base.AdmitNone, base.Never

	// These have the values of 0.11.0.
	maxFactEntries, maxItemsWithFacts, maxInnerFailures = 16, 64, 3
	retrySoon, redisPoolTimeout                         = 100 * time.Millisecond, "redis: connection pool timeout"
)

var (
	encode, randomID, sleep  = base.Encode, base.RandomID, base.Sleep
	publicReason, retryAfter = outcome.PublicReason, outcome.RetryAfter
	builtInRules             = offlineRules{Failures: 5, MinCalls: 20, Window: 10 * time.Second, Open: time.Minute}
)

func private[T any](owner any, path ...string) *T {
	value := reflect.ValueOf(owner).Elem()
	for _, name := range path {
		value = value.FieldByName(name)
	}
	return reflect.NewAt(value.Type(), value.Addr().UnsafePointer()).Interface().(*T)
}

func ofGate[T any](g *admission.Gate, path ...string) T {
	lock := private[sync.Mutex](g, "mu")
	lock.Lock()
	defer lock.Unlock()
	return *private[T](g, path...)
}

func timeoutMsOf(circuit *Circuit) *atomic.Int64 {
	return private[atomic.Int64](circuit.gate, "load", "timeoutMs")
}

func addRejections(circuit *Circuit, count uint64) {
	private[atomic.Uint64](circuit.gate, "rejections").Add(count)
}

func stall(circuit *Circuit, length time.Duration) {
	lock := private[sync.Mutex](circuit.client.runtime, "stalls", "mu")
	lock.Lock()
	defer lock.Unlock()
	private[atomic.Int64](circuit.client.runtime, "stalls", "lastTick").Add(-int64(length))
}

func described(t *testing.T, config Config, settings Settings, err error) failure {
	config.Standalone, config.Logger, settings.Name = true, silent, "pay"
	return newClient(t, config).MustCircuit(settings).classifier.Classify(background, err, outcome.EndedCall{}).Failure
}

func reportedFacts(t *testing.T, config Config, errs ...error) (found [][]failureFacts) {
	config.Endpoints, config.Logger = unreachableConfig(t).Endpoints, silent
	config.UnreachableAfter, config.ReportInterval = time.Hour, time.Minute
	client, err := assembleClient(config)
	must(t, err)
	defer client.runtime.ShutDown()
	circuit := client.MustCircuit(Settings{Name: "pay"})
	circuit.gate.OnView(&circuitView{Admit: admitAll, State: base.StateClosed, Generation: 1}, true)
	for _, err := range errs {
		circuit.Do(background, func(context.Context) error { return err })
	}
	items, _ := circuit.gate.Take(true)
	for _, taken := range items {
		found = append(found, taken.Facts)
	}
	return found
}

package brama

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

func TestFailuresOfOneClientReachTheCallbackOfAnother(t *testing.T) {
	changes := make(chan State, 10)
	first := connected(t, Settings{Policy: Policy{MaxAttempts: 2, Expiry: Never}})
	second := connected(t, Settings{Name: first.Name(), OnStateChange: func(_ string, _, to State) { changes <- to }})
	first.Do(background, fail)
	first.Do(background, fail)
	matches(t, first.Do(background, succeed), ErrOpenState)
	equal(t, receive(t, changes), StateOpen)
	matches(t, second.Do(background, succeed), ErrOpenState)

	must(t, first.Reset(background, "repaired"))
	must(t, first.Do(background, succeed))
	equal(t, receive(t, changes), StateClosed)
}

func TestTotalsAreExactWithManyGoroutines(t *testing.T) {
	// Some calls pass the limit by chance, and the circuit changes its state all the time.
	circuit := connected(t, Settings{Policy: Policy{
		MaxAttempts: 3, Expiry: time.Millisecond, HalfOpenMaxProbes: 2, SlowCallDuration: 2 * time.Millisecond,
		FailureRateThreshold: 0.9, WindowCalls: 50, Classes: map[string]int{"503": 2},
	}})
	var admitted, rejections atomic.Uint64
	var group sync.WaitGroup
	for worker := range 8 {
		group.Go(func() {
			for number := range 300 {
				err := circuit.Do(background, func(context.Context) error {
					admitted.Add(1)
					time.Sleep(time.Duration(number%4) * time.Millisecond)
					return []error{nil, nil, nil, errBoom, &StatusError{503}}[(number+worker)%5]
				})
				if errors.Is(err, ErrRejected) {
					rejections.Add(1)
					time.Sleep(time.Millisecond)
				}
			}
		})
	}
	group.Wait()
	found := status(t, circuit)
	var more struct {
		SlowCalls uint64 `json:"slow_calls"`
	}
	must(t, json.Unmarshal(found.Data, &more))
	equal(t, found.Totals.Successes+found.Totals.Failures+more.SlowCalls, admitted.Load())
	equal(t, found.Totals.Rejected, rejections.Load())
	equal(t, circuit.client.Health().Dropped, 0)
}

func TestTheClusterTakesEachOptionOfThePolicy(t *testing.T) {
	metadata := map[string]string{"team": "<pay>"}
	circuit := connected(t, Settings{Scope: "a/b &", Name: "x/%" + base.RandomID(), Metadata: metadata, Policy: Policy{
		MaxAttempts: Off, Expiry: time.Second, ProgressiveExpiry: On, InitialExpiry: time.Second, MaxExpiry: time.Hour,
		BackoffFactor: 3, ExpiryJitter: Off, HalfOpenMaxProbes: 2, HalfOpenSuccesses: 3, HalfOpenFailures: 4,
		HalfOpenTimeout: time.Minute, HalfOpenTimeoutTo: StateClosed, ProbeTimeout: time.Second, WindowCalls: 100,
		MinimumCalls: 10, FailureRateThreshold: 0.5, FailureCountThreshold: 7, SlowCallDuration: Off,
		SlowCallRateThreshold: 0.25, SlowAsFailure: Off, MinReporters: 2, RampDuration: time.Second, RampMin: 0.5,
		HonorRetryAfter: On, Classes: map[string]int{"404": Ignored, "timeout": 2, "503": Off},
	}})
	var found struct {
		Policy struct {
			Own         []string
			MaxAttempts uint32 `json:"max_attempts"`
		}
		Metadata map[string]string
	}
	must(t, json.Unmarshal(status(t, circuit).Data, &found))
	equal(t, len(found.Policy.Own), 25)
	equal(t, found.Policy.MaxAttempts, 1<<32-1)
	equal(t, found.Metadata["team"], "<pay>")
}

func TestARefusedCircuitIsLoggedAndDecidedLocally(t *testing.T) {
	var log lockedBuffer
	config := clusterConfig(t)
	config.Logger = slog.New(slog.NewTextHandler(&log, nil))
	circuit := newClient(t, config).MustCircuit(Settings{Name: base.RandomID(), Policy: Policy{MaxAttempts: 1, MinReporters: 1000}})
	refusal, ok := errors.AsType[*ClusterError](circuit.Register(background))
	equal(t, ok, true)
	equal(t, refusal.Reason, "INVALID_ARGUMENT")
	eventually(t, "the warning", func() bool { return strings.Contains(log.String(), "min_reporters") })
	equal(t, strings.Contains(circuit.client.Health().LastError.Error(), "min_reporters"), true)
	matches(t, circuit.Do(background, fail), errBoom)
	matches(t, circuit.Do(background, succeed), ErrOpenState)
}

func TestAWrongTokenFailsRequestsButNoCall(t *testing.T) {
	config := clusterConfig(t)
	config.Token, config.TokenFile, config.AcquireTimeout, config.Timeout = "wrong", "", time.Millisecond, time.Millisecond
	circuit := newClient(t, config).MustCircuit(Settings{Name: base.RandomID()})
	must(t, circuit.Do(background, succeed))
	ctx, cancel := context.WithTimeout(background, waitLimit)
	defer cancel()
	refusal, ok := errors.AsType[*ClusterError](circuit.Register(ctx))
	equal(t, ok, true)
	equal(t, refusal.Reason, "UNAUTHENTICATED")
}

func TestASubscriptionContinuesAfterACursor(t *testing.T) {
	circuit := connected(t, Settings{Scope: "eu"})
	client, events := circuit.client, make(chan Event, 10)
	subscribe := func(filter Filter) (*Subscription, error) {
		filter.Circuits = []*Circuit{circuit}
		return client.Subscribe(background, filter, func(event Event) { events <- event })
	}
	first, err := subscribe(Filter{})
	must(t, err)
	must(t, circuit.Open(background, "maintenance", Never))
	opened := receive(t, events)
	equal(t, [...]string{opened.Type, opened.Circuit, opened.Scope, opened.Reason, string(opened.NewState)},
		[...]string{"circuit_opened", circuit.Name(), "eu", "maintenance", "open"})
	first.Close()
	receive(t, first.Done())
	must(t, first.Err())

	must(t, circuit.Reset(background, ""))
	_, err = subscribe(Filter{After: opened.Cursor})
	must(t, err)
	equal(t, receive(t, events).NewState, StateClosed)

	_, err = subscribe(Filter{Types: []string{"no such type"}})
	_, isRefused := errors.AsType[*ClusterError](err)
	equal(t, isRefused, true)
}

func TestASubscriptionCanNameAThousandCircuits(t *testing.T) {
	chosen, other := connected(t, Settings{}), connected(t, Settings{})
	// Only their names matter, so the cluster need not have them.
	alone, circuits := newClient(t, Config{Standalone: true}), []*Circuit{chosen}
	for len(circuits) < 1000 {
		circuits = append(circuits, alone.MustCircuit(Settings{Name: base.RandomID() + base.RandomID()}))
	}
	events := make(chan Event, 10)
	_, err := chosen.client.Subscribe(background, Filter{Circuits: circuits}, func(event Event) { events <- event })
	must(t, err)
	must(t, other.Open(background, "", Never))
	must(t, chosen.Open(background, "", Never))
	equal(t, receive(t, events).Circuit, chosen.Name())
}

func TestManyReadersShareFewConnections(t *testing.T) {
	config := clusterConfig(t)
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer proxy.Close()
	var connections atomic.Int32
	go func(address string) {
		for near, err := proxy.Accept(); err == nil; near, err = proxy.Accept() {
			connections.Add(1)
			if far, err := net.Dial("tcp", address); err == nil {
				go func() { io.Copy(far, near); far.Close() }()
				go func() { io.Copy(near, far); near.Close() }()
			}
		}
	}(config.Endpoints[0])
	config.Endpoints = []string{proxy.Addr().String()}
	circuit, results := connectedWith(t, config, Settings{}), make(chan error, 200)
	for range cap(results) {
		go func() {
			_, err := circuit.Status(background)
			results <- err
		}()
	}
	for range cap(results) {
		must(t, receive(t, results))
	}
	equal(t, connections.Load() < 60, true)
}

func TestCallsFromBeforeASuspensionOpenNothing(t *testing.T) {
	circuit := connected(t, Settings{Policy: Policy{MaxAttempts: 2}})
	var calls [3]Call
	for index := range calls {
		var err error
		calls[index], err = circuit.Allow(background)
		must(t, err)
	}
	stall(circuit, 2*time.Minute)
	fresh, err := circuit.Allow(background)
	must(t, err)
	for index := range calls {
		calls[index].Done(errBoom)
	}
	found := status(t, circuit)
	equal(t, found.State, StateClosed)
	equal(t, found.Totals, Totals{Failures: 3})

	// The first call after the pause counts, as that of a serverless function must.
	fresh.Done(errBoom)
	circuit.Do(background, fail)
	equal(t, status(t, circuit).State, StateOpen)
}

func TestCloseLeavesNoGoroutine(t *testing.T) {
	for title, config := range map[string]func(testing.TB) Config{
		"cluster":     clusterConfig,
		"unreachable": unreachableConfig,
		"standalone":  func(testing.TB) Config { return Config{Standalone: true, Logger: silent} },
		"mute":        muteConfig,
	} {
		t.Run(title, func(t *testing.T) {
			config := config(t)
			config.AcquireTimeout = 50 * time.Millisecond
			before := goroutines()
			client := newClient(t, config)
			settings := Settings{Name: base.RandomID(), Policy: Policy{SlowCallDuration: time.Hour}}
			settings.OnStateChange = func(string, State, State) {}
			circuit := client.MustCircuit(settings)
			subscription, err := client.Subscribe(background, Filter{}, func(Event) {})
			must(t, err)
			must(t, circuit.Do(background, succeed))

			err = client.Close(background)
			equal(t, errors.Is(err, ErrDropped), title == "unreachable" || title == "mute")
			equal(t, errors.Is(err, context.DeadlineExceeded) || title != "mute", true)
			equal(t, err == nil, title == "cluster" || title == "standalone")
			ctx, cancel := context.WithTimeout(background, waitLimit)
			defer cancel()
			must(t, client.Close(ctx))
			receive(t, subscription.Done())

			// A closed client still guards calls, and starts nothing for them.
			settings.Name, settings.Policy = "later", Policy{MaxAttempts: 1}
			later := client.MustCircuit(settings)
			matches(t, later.Do(background, fail), errBoom)
			matches(t, later.Do(background, succeed), ErrOpenState)
			must(t, circuit.Do(background, succeed))
			_, err = client.Subscribe(background, Filter{}, func(Event) {})
			matches(t, err, ErrClosed)
			// A goroutine is listed until it has returned from its last statement.
			eventually(t, "the end of all goroutines", func() bool {
				for id := range goroutines() {
					if !before[id] {
						return false
					}
				}
				return true
			})
		})
	}
}

func goroutines() map[string]bool {
	ids, stacks := map[string]bool{}, make([]byte, 1<<20)
	for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
		ids[strings.Fields(stack)[1]] = true
	}
	return ids
}

func TestMoreThanABillionOutcomesAreReported(t *testing.T) {
	circuit := connected(t, Settings{})
	private[atomic.Uint64](circuit.gate, "rejections").Add(2_500_000_000)
	circuit.State() // Like a real rejection, this includes the circuit in the next report.
	equal(t, status(t, circuit).Totals, Totals{Rejected: 2_500_000_000})
}

type lockedBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *lockedBuffer) Write(data []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(data)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// An errorLog passes on the errors in the attributes of its records.
type errorLog struct {
	slog.Handler
	errs chan error
}

func (l errorLog) Handle(_ context.Context, record slog.Record) error {
	record.Attrs(func(attribute slog.Attr) bool {
		if err, isError := attribute.Value.Any().(error); isError {
			select {
			case l.errs <- err:
			default:
			}
		}
		return true
	})
	return nil
}

func TestEachErrorOfANodeHasThePublicType(t *testing.T) {
	refusing := httptest.NewServer(http.NotFoundHandler())
	defer refusing.Close()
	log := errorLog{silent.Handler(), make(chan error, 1)}
	client := newClient(t, Config{Endpoints: []string{refusing.URL}, Timeout: waitLimit, Logger: slog.New(log)})
	circuit := client.MustCircuit(Settings{Name: "pay"})
	_, ofStatus := circuit.Status(background)
	_, ofSubscribe := client.Subscribe(background, Filter{}, func(Event) {})
	for _, err := range []error{
		ofStatus, ofSubscribe, circuit.Register(background), circuit.Open(background, "", 0), circuit.Reset(background, ""),
		client.Health().LastError, receive(t, log.errs),
	} {
		equal(t, fmt.Sprintf("%T", err), "*brama.ClusterError")
	}
}

// Driver lets the conformance suite control this client. tests/conformance/README.md specifies its
// commands.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	brama "brama.example/brama.git/clients/go"
)

type answer = map[string]any

type millis int64

func (m millis) duration() time.Duration { return time.Duration(m) * time.Millisecond }

type circuitName struct{ Identifier, Scope string }

type policy struct {
	MaxAttempts          int     `json:"max_attempts"`
	Expiry               millis  `json:"expiry_ms"`
	FailureRateThreshold float64 `json:"failure_rate_threshold"`
	InitialExpiry        millis  `json:"initial_expiry_ms"`
	MaxExpiry            millis  `json:"max_expiry_ms"`
	HalfOpenSuccesses    int     `json:"half_open_successes"`
	Adaptive             bool    `json:"adaptive"`
}

// A command has the fields of all operations.
type command struct {
	Op, Outcomes, Error, Call, Outcome, Reason, Class string

	Name               circuitName
	Policy             policy
	Standalone, Nested bool
	Inside             bool
	Count, Status      int
	FollowDeployment   *bool             `json:"follow_deployment"`
	DropLimit          millis            `json:"drop_limit_ms"`
	Takes              millis            `json:"takes_ms"`
	OnUnreachable      brama.Unreachable `json:"on_unreachable"`
	ReportInterval     millis            `json:"report_interval_ms"`
	AcquireTimeout     millis            `json:"acquire_timeout_ms"`
	UnreachableAfter   millis            `json:"unreachable_after_ms"`
	RetryAfter         millis            `json:"retry_after_ms"`
	Timeout            millis            `json:"timeout_ms"`
}

// An openCall is guarded work that waits for the command with its end.
type openCall struct {
	item   func()
	end    chan<- *command
	ended  <-chan error
	cancel context.CancelFunc
}

type driver struct {
	client   *brama.Client
	circuits map[circuitName]*brama.Circuit
	calls    map[string]*openCall

	mu           sync.Mutex
	events       []string
	outcomes     map[brama.Outcome]int
	connectivity []bool
}

func main() {
	d := driver{
		circuits: map[circuitName]*brama.Circuit{}, calls: map[string]*openCall{},
		events: []string{}, outcomes: map[brama.Outcome]int{}, connectivity: []bool{},
	}
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var c command
		if err := input.Decode(&c); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		result, err := d.run(context.Background(), &c)
		if err != nil {
			result = answer{"error": err.Error()}
		}
		if err := output.Encode(result); err != nil {
			log.Fatal(err)
		}
	}
}

func (d *driver) run(ctx context.Context, c *command) (result answer, err error) {
	result, circuit := answer{}, d.circuits[c.Name]
	if circuit == nil && c.Name.Identifier != "" && c.Op != "register" {
		if circuit, err = d.client.Circuit(brama.Settings{Name: c.Name.Identifier, Scope: c.Name.Scope, IsExcluded: isExcluded}); err != nil {
			return nil, err
		}
		d.circuits[c.Name] = circuit
	}
	switch c.Op {
	case "features":
		result["features"] = []string{
			"http", "standalone", "never_fails", "ages_outcomes", "causes", "fan_out", "inside",
			"responses", "abandoned", "default_follow", "wrong_requests",
		}
	case "create":
		d.client, err = brama.NewClient(brama.Config{
			Standalone: c.Standalone, OnUnreachable: c.OnUnreachable, Timeout: 30 * time.Second,
			ReportInterval: c.ReportInterval.duration(), AcquireTimeout: c.AcquireTimeout.duration(),
			UnreachableAfter: c.UnreachableAfter.duration(), DropLimit: c.DropLimit.duration(),
			// The scenarios look for the text of an error, unless they set the variable.
			Reasons: cmp.Or(brama.Reasons(os.Getenv("BRAMA_REASONS")), brama.ReasonsText),
			OnCall: func(_ *brama.Circuit, outcome brama.Outcome, _ time.Duration) {
				d.mu.Lock()
				defer d.mu.Unlock()
				d.outcomes[outcome]++
			},
			OnConnectivity: func(online bool) {
				d.mu.Lock()
				defer d.mu.Unlock()
				d.connectivity = append(d.connectivity, online)
			},
		})
	case "register":
		err = d.register(ctx, c)
	case "calls":
		result = makeCalls(ctx, circuit, c)
	case "fan_out":
		result = fanOut(ctx, circuit, c)
	case "begin":
		return d.begin(ctx, circuit, c.Call)
	case "item":
		d.calls[c.Call].item()
	case "end":
		d.end(c)
	case "ready_in":
		result["ready_in_ms"] = (circuit.ReadyIn() + time.Millisecond - 1).Milliseconds()
	case "wait_ready":
		ctx, cancel := context.WithTimeout(ctx, c.Timeout.duration())
		defer cancel()
		if err = circuit.WaitReady(ctx); errors.Is(err, context.DeadlineExceeded) {
			return answer{"ready": false}, nil
		}
		result["ready"] = true
	case "flush":
		err = d.client.Flush(ctx)
	case "status":
		status, err := circuit.Status(ctx)
		return answer{"state": status.State, "failure_count": status.FailureCount}, err
	case "subscribe":
		_, err = d.client.Subscribe(ctx, brama.Filter{Circuits: []*brama.Circuit{circuit}}, func(event brama.Event) {
			d.mu.Lock()
			defer d.mu.Unlock()
			d.events = append(d.events, event.Type)
		})
	case "events":
		d.mu.Lock()
		defer d.mu.Unlock()
		result["events"] = slices.Clone(d.events)
	case "health":
		health := d.client.Health()
		if result = (answer{"connected": health.Connected, "dropped": health.Dropped, "last_error": nil}); health.LastError != nil {
			result["last_error"] = health.LastError.Error()
		}
	case "hooks":
		d.mu.Lock()
		defer d.mu.Unlock()
		result["connectivity"] = slices.Clone(d.connectivity)
		for _, outcome := range []brama.Outcome{brama.OutcomeSuccess, brama.OutcomeFailure, brama.OutcomeIgnored, brama.OutcomeRejected} {
			result[string(outcome)] = d.outcomes[outcome]
		}
	case "close":
		ctx, cancel := context.WithTimeout(ctx, c.Timeout.duration())
		defer cancel()
		if err := d.client.Close(ctx); err != nil {
			log.Print(err)
		}
	default:
		err = fmt.Errorf("there is no operation %q", c.Op)
	}
	return result, err
}

func (d *driver) register(ctx context.Context, c *command) error {
	p, follows, isKnown := c.Policy, c.FollowDeployment, d.circuits[c.Name] != nil
	circuit, err := d.client.Circuit(brama.Settings{Name: c.Name.Identifier, Scope: c.Name.Scope, IsExcluded: isExcluded, Policy: brama.Policy{
		MaxAttempts: p.MaxAttempts, Expiry: p.Expiry.duration(), FailureRateThreshold: p.FailureRateThreshold,
		InitialExpiry: p.InitialExpiry.duration(), MaxExpiry: p.MaxExpiry.duration(), HalfOpenSuccesses: p.HalfOpenSuccesses,
		Adaptive: map[bool]brama.Switch{true: brama.On}[p.Adaptive],
	}, FollowDeployment: follows != nil && *follows, KeepPolicy: follows != nil && !*follows})
	if err != nil {
		return err
	}
	d.circuits[c.Name] = circuit
	// As in most programs, the client registers a new circuit with a simple policy by itself.
	if !isKnown && p == (policy{MaxAttempts: p.MaxAttempts, Expiry: p.Expiry, Adaptive: p.Adaptive}) {
		return nil
	}
	if err := circuit.Register(ctx); !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return nil
}

func makeCalls(ctx context.Context, circuit *brama.Circuit, c *command) answer {
	admitted, rejected, message := 0, 0, ""
	var call func(ctx context.Context, letter rune, nested bool) error
	call = func(ctx context.Context, letter rune, nested bool) error {
		if c.Timeout > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, c.Timeout.duration())
			defer cancel()
		}
		_, err := brama.ExecuteWithFallback(ctx, circuit, func(ctx context.Context) (int, error) {
			if admitted++; nested {
				return 0, call(ctx, letter, false)
			}
			return 0, work(ctx, letter, c)
		}, func(_ context.Context, rejection *brama.RejectedError) (int, error) {
			rejected++
			message = rejection.Error()
			return 0, errors.New("the call was rejected")
		})
		return err
	}
	callAll := func(ctx context.Context) error {
		for _, letter := range c.Outcomes {
			_ = call(ctx, letter, c.Nested) // The counts say all.
		}
		return nil
	}
	if !c.Inside {
		_ = callAll(ctx)
	} else if err := circuit.Do(ctx, callAll); err != nil {
		rejected, message = 1, err.Error()
	} else {
		admitted++
	}
	return answer{"admitted": admitted, "rejected": rejected, "message": message}
}

// fanOut cancels its calls at the first error, as an errgroup does.
func fanOut(ctx context.Context, circuit *brama.Circuit, c *command) answer {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout.duration())
	defer cancel()
	var admitted, succeeded atomic.Int64
	var group sync.WaitGroup
	for range c.Count {
		group.Go(func() {
			if err := circuit.Do(ctx, func(ctx context.Context) error {
				admitted.Add(1)
				return work(ctx, 's', c)
			}); err != nil {
				cancel()
			} else {
				succeeded.Add(1)
			}
		})
	}
	group.Wait()
	return answer{"admitted": admitted.Load(), "succeeded": succeeded.Load()}
}

func work(ctx context.Context, letter rune, c *command) error {
	if c.Takes > 0 {
		select {
		case <-time.After(c.Takes.duration()):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if letter == 'f' {
		return errors.New(c.Error)
	}
	return nil
}

func (d *driver) begin(ctx context.Context, circuit *brama.Circuit, id string) (answer, error) {
	ctx, cancel := context.WithCancel(ctx)
	admitted, end, ended := make(chan func()), make(chan *command), make(chan error)
	go func() {
		_, err := brama.ExecuteStream(ctx, circuit, func(_ context.Context, item func()) (*http.Response, error) {
			admitted <- item
			return resultOf(<-end)
		})
		ended <- err
	}()
	var err error
	select {
	case item := <-admitted:
		d.calls[id] = &openCall{item, end, ended, cancel}
		return answer{"admitted": true}, nil
	case err = <-ended:
	}
	cancel()
	rejection, ok := errors.AsType[*brama.RejectedError](err)
	if !ok {
		return nil, err
	}
	result := answer{"admitted": false, "reason": rejection.Reason, "retry_after_ms": nil, "shedding_cause": nil}
	if rejection.SheddingCause != "" {
		result["shedding_cause"] = rejection.SheddingCause
	}
	if wait, ok := rejection.RetryAfter(); ok {
		result["retry_after_ms"] = wait.Milliseconds()
	}
	return result, nil
}

func (d *driver) end(c *command) {
	call := d.calls[c.Call]
	delete(d.calls, c.Call)
	defer call.cancel()
	if c.Outcome == "cancelled" {
		call.cancel()
	}
	call.end <- c
	<-call.ended
}

// resultOf is what the work of an open call returns.
func resultOf(c *command) (*http.Response, error) {
	switch c.Outcome {
	case "success":
		return nil, nil
	case "response":
		return &http.Response{StatusCode: c.Status}, nil
	case "failure":
		failure := &brama.Failure{Reason: c.Reason, Class: c.Class, RetryAfter: c.RetryAfter.duration()}
		if c.Status != 0 {
			failure.Err = &brama.StatusError{Code: c.Status}
		}
		return nil, failure
	case "cancelled":
		return nil, errors.New("the connection was closed")
	}
	return nil, errExcluded
}

var errExcluded = errors.New("the call says nothing")

func isExcluded(err error) bool { return err == errExcluded }

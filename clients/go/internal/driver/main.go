// Driver lets the conformance suite control this client. tests/conformance/README.md specifies its
// commands.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"sync"
	"time"

	brama "brama.example/brama.git/clients/go"
)

type answer = map[string]any

type millis int64

func (m millis) duration() time.Duration { return time.Duration(m) * time.Millisecond }

type circuitName struct{ Identifier, Scope string }

// A command has the fields of all operations.
type command struct {
	Op, Outcomes, Error, Call, Outcome, Reason, Class string

	Name   circuitName
	Policy struct {
		MaxAttempts int    `json:"max_attempts"`
		Expiry      millis `json:"expiry_ms"`
	}
	Standalone       bool
	OnUnreachable    brama.Unreachable `json:"on_unreachable"`
	ReportInterval   millis            `json:"report_interval_ms"`
	AcquireTimeout   millis            `json:"acquire_timeout_ms"`
	UnreachableAfter millis            `json:"unreachable_after_ms"`
	RetryAfter       millis            `json:"retry_after_ms"`
	Timeout          millis            `json:"timeout_ms"`
}

type openCall struct {
	brama.Call
	cancel context.CancelFunc
}

type driver struct {
	client   *brama.Client
	circuits map[circuitName]*brama.Circuit
	calls    map[string]*openCall

	mu     sync.Mutex
	events []string
}

func main() {
	d := driver{circuits: map[circuitName]*brama.Circuit{}, calls: map[string]*openCall{}, events: []string{}}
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
	switch c.Op {
	case "features":
		result["features"] = []string{"http", "standalone", "never_fails", "ages_outcomes"}
	case "create":
		d.client, err = brama.NewClient(brama.Config{
			Standalone: c.Standalone, OnUnreachable: c.OnUnreachable, Timeout: 30 * time.Second,
			ReportInterval: c.ReportInterval.duration(), AcquireTimeout: c.AcquireTimeout.duration(),
			UnreachableAfter: c.UnreachableAfter.duration(),
		})
	case "register":
		policy := brama.Policy{MaxAttempts: c.Policy.MaxAttempts, Expiry: c.Policy.Expiry.duration()}
		d.circuits[c.Name], err = d.client.Circuit(brama.Settings{Name: c.Name.Identifier, Scope: c.Name.Scope, Policy: policy})
		// The first time, this is left to the client, as in most programs.
		if circuit != nil && err == nil {
			err = circuit.Register(ctx)
		}
	case "calls":
		result = makeCalls(ctx, circuit, c)
	case "begin":
		return d.begin(ctx, circuit, c.Call)
	case "end":
		d.end(c)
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

func makeCalls(ctx context.Context, circuit *brama.Circuit, c *command) answer {
	admitted := 0
	for _, letter := range c.Outcomes {
		made, _ := brama.ExecuteWithFallback(ctx, circuit, func(context.Context) (int, error) {
			if letter == 'f' {
				return 1, errors.New(c.Error)
			}
			return 1, nil
		}, func(context.Context, *brama.RejectedError) (int, error) { return 0, nil })
		admitted += made
	}
	return answer{"admitted": admitted, "rejected": len(c.Outcomes) - admitted}
}

func (d *driver) begin(ctx context.Context, circuit *brama.Circuit, id string) (answer, error) {
	ctx, cancel := context.WithCancel(ctx)
	call, err := circuit.Allow(ctx)
	if err == nil {
		d.calls[id] = &openCall{call, cancel}
		return answer{"admitted": true}, nil
	}
	cancel()
	var rejection *brama.RejectedError
	if !errors.As(err, &rejection) {
		return nil, err
	}
	result := answer{"admitted": false, "reason": rejection.Reason, "retry_after_ms": nil}
	if wait, ok := rejection.RetryAfter(); ok {
		result["retry_after_ms"] = wait.Milliseconds()
	}
	return result, nil
}

func (d *driver) end(c *command) {
	call := d.calls[c.Call]
	delete(d.calls, c.Call)
	defer call.cancel()
	switch c.Outcome {
	case "success":
		call.Done(nil)
	case "failure":
		call.Done(&brama.Failure{Err: errors.New(c.Reason), Class: c.Class, RetryAfter: c.RetryAfter.duration()})
	case "cancelled":
		call.cancel()
		call.Done(errors.New("the connection was closed"))
	default:
		call.Ignore()
	}
}

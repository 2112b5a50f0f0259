package brama

import (
	"cmp"
	"context"
	"reflect"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// callLater runs OnStateChange and OnConnectivity in the background, in order.
func (c *Client) callLater(callback func()) { c.callbacks.Put(func() { c.log.Protect(callback) }) }

// announce runs with the lock of the gate held. Without a cluster, each change is an event.
func (s *sharedCircuit) announce(from, to base.State, reason string) {
	c := s.client
	if c.runtime.Life().Err() != nil {
		return
	}
	s.listening.Lock()
	for _, callback := range s.listeners {
		c.callLater(func() { callback(s.name.Identifier, State(from), State(to)) })
	}
	s.listening.Unlock()
	if c.config.Standalone {
		c.mu.RLock()
		subscriptions := c.subscriptions
		c.mu.RUnlock()
		for _, subscription := range subscriptions {
			subscription.offer(s.name, State(from), State(to), reason)
		}
	}
}

// An Outcome says as what a call has counted.
type Outcome string

// The outcomes for [Config.OnCall].
const (
	OutcomeSuccess  Outcome = "success"
	OutcomeFailure  Outcome = "failure"
	OutcomeIgnored  Outcome = "ignored"
	OutcomeRejected Outcome = "rejected"
)

var outcomeNames = [...]Outcome{outcome.Succeeded: OutcomeSuccess, outcome.Failed: OutcomeFailure, outcome.Ignored: OutcomeIgnored, outcome.Rejected: OutcomeRejected}

// An Observer follows the calls and the connectivity of a client, for metrics and traces. Its
// methods run like [Config.OnCall] and [Config.OnConnectivity].
type Observer interface {
	// ObserveCall gets the context of the call, which can have ended. rejection is nil unless the
	// circuit has rejected the call.
	ObserveCall(ctx context.Context, circuit *Circuit, outcome Outcome, duration time.Duration, rejection *RejectedError)
	ObserveConnectivity(online bool)
}

func (c *Client) onConnectivity(online bool) {
	if observer := c.config.Observer; observer != nil {
		c.callLater(func() { observer.ObserveConnectivity(online) })
	}
	if callback := c.config.OnConnectivity; callback != nil {
		c.callLater(func() { callback(online) })
	}
}

// afterCall follows each outcome that was counted. No lock may be held.
func (c *Circuit) afterCall(ctx context.Context, counted outcome.Kind, admittedAt base.Instant, rejection *RejectedError) {
	client := c.client
	if !client.config.Standalone && client.runtime.IsAlone() {
		client.runtime.DropAfterClose(c.gate)
	}
	if client.config.OnCall != nil || client.config.Observer != nil {
		c.onCall(ctx, counted, admittedAt, rejection)
	}
}

func (c *Circuit) onCall(ctx context.Context, counted outcome.Kind, admittedAt base.Instant, rejection *RejectedError) {
	var duration time.Duration
	if rejection == nil {
		duration = base.Now().Since(admittedAt)
	}
	defer c.client.log.LogPanic()
	config, circuit := &c.client.config, cmp.Or(c.handle, c)
	if config.Observer != nil {
		config.Observer.ObserveCall(ctx, circuit, outcomeNames[counted], duration, rejection)
	}
	if config.OnCall != nil {
		config.OnCall(circuit, outcomeNames[counted], duration)
	}
}

// A listener is a Settings.OnStateChange.
type listener = func(name string, from, to State)

// withListener replaces a listener that has the same code, and else adds it. So a declaration for
// each request, with a new closure each time, has one listener.
func withListener(listeners []listener, added listener) []listener {
	if added == nil {
		return listeners
	}
	for index, known := range listeners {
		if reflect.ValueOf(known).Pointer() == reflect.ValueOf(added).Pointer() {
			listeners[index] = added
			return listeners
		}
	}
	return append(listeners, added)
}

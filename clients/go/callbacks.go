package brama

import (
	"cmp"
	"context"
	"reflect"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// startCallbacks starts the goroutine for OnStateChange and OnConnectivity, once.
func (c *Client) startCallbacks() {
	if c.hasCallbacks.CompareAndSwap(false, true) {
		c.runtime.Spawn(func(ctx context.Context) {
			c.callbacks.Drain(ctx, c.log.Protect, func() { c.log.Warn("a callback is too slow, and has missed changes") })
		})
	}
}

// announce runs with the lock of the gate held. Without a cluster, each change is an event.
func (s *sharedCircuit) announce(from, to base.State, reason string) {
	c := s.client
	if c.runtime.IsStopped() {
		return
	}
	s.listening.Lock()
	for _, callback := range s.listeners {
		c.callbacks.Put(func() { callback(s.name.Identifier, State(from), State(to)) })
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

// afterCall follows each outcome that was counted. No lock may be held.
func (c *Circuit) afterCall(counted outcome.Kind, admittedAt base.Instant) {
	client := c.client
	if !client.config.Standalone && client.runtime.IsAlone() {
		client.runtime.DropAfterClose(c.gate)
	} else if c.gate.IsForgotten() {
		client.runtime.ReportForgotten(c.gate)
	}
	if client.config.OnCall != nil {
		c.onCall(counted, admittedAt)
	}
}

func (c *Circuit) onCall(counted outcome.Kind, admittedAt base.Instant) {
	var duration time.Duration
	if counted != outcome.Rejected {
		duration = base.Now().Since(admittedAt)
	}
	defer c.client.log.LogPanic()
	c.client.config.OnCall(cmp.Or(c.handle, c), outcomeNames[counted], duration)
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

package brama

import (
	"context"
	"reflect"
	"runtime/debug"
	"sync"
	"time"
)

const mailboxSize = 10_000

// A mailbox takes values from holders of locks, and hands them to one goroutine in order.
type mailbox[T any] struct {
	wake signal

	mu     sync.Mutex
	values []T
	full   bool
}

func newMailbox[T any]() *mailbox[T] { return &mailbox[T]{wake: newSignal()} }

func (m *mailbox[T]) put(value T) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.full = len(m.values) >= mailboxSize; !m.full {
		m.values = append(m.values, value)
	}
	m.wake.send()
}

// drain calls handle for each value, and onLoss where values are missing. After the end of ctx it
// handles those that are there.
func (m *mailbox[T]) drain(ctx context.Context, handle func(T), onLoss func()) {
	for last := false; !last; {
		sleep(ctx, forever, m.wake)
		last = ctx.Err() != nil
		m.mu.Lock()
		values, full := m.values, m.full
		m.values, m.full = nil, false
		m.mu.Unlock()
		for _, value := range values {
			handle(value)
		}
		if full {
			onLoss()
		}
	}
}

// startCallbacks starts the goroutine for OnStateChange and OnConnectivity, once.
func (c *Client) startCallbacks() {
	if c.hasCallbacks.CompareAndSwap(false, true) {
		c.spawn(func(ctx context.Context) {
			c.callbacks.drain(ctx, c.protect, func() { c.warn("a callback is too slow, and has missed changes") })
		})
	}
}

// announce needs the lock of g. Without a cluster, these changes are also the events.
func (c *Client) announce(g *gate, from, to State, reason string) {
	if c.ctx.Err() != nil {
		return
	}
	for _, callback := range g.listeners {
		c.callbacks.put(func() { callback(g.name.Identifier, from, to) })
	}
	if c.config.Standalone {
		c.mu.RLock()
		subscriptions := c.subscriptions
		c.mu.RUnlock()
		for _, s := range subscriptions {
			s.offer(g.name, from, to, reason)
		}
	}
}

// protect runs a callback, and waits for it. The callback has a goroutine of its own, since it can
// end that with runtime.Goexit, as t.Fatal does.
func (c *Client) protect(callback func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer c.logPanic()
		callback()
	}()
	<-done
}

// logPanic is deferred around code of the program.
func (c *Client) logPanic() {
	if value := recover(); value != nil {
		c.logger().Error("brama: a callback has panicked", "panic", value, "stack", string(debug.Stack()))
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

var outcomeNames = [...]Outcome{succeeded: OutcomeSuccess, failed: OutcomeFailure, ignored: OutcomeIgnored, rejected: OutcomeRejected}

// afterCall follows each outcome that was counted. No lock may be held.
func (c *Circuit) afterCall(counted kind, admittedAt instant) {
	client := c.gate.client
	if client.alone.Load() && !client.config.Standalone && client.reporter.dropWaiting(c.gate) > 0 {
		client.warn("outcomes are dropped, since their calls end after Close", "circuit", c.gate.name.String())
	}
	if client.config.OnCall != nil {
		c.onCall(counted, admittedAt)
	}
}

func (c *Circuit) onCall(counted kind, admittedAt instant) {
	var duration time.Duration
	if counted != rejected {
		duration = clock().since(admittedAt)
	}
	defer c.gate.client.logPanic()
	c.gate.client.config.OnCall(c, outcomeNames[counted], duration)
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

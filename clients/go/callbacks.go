package brama

import (
	"context"
	"runtime/debug"
	"sync"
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

// startCallbacks starts the goroutine for OnStateChange, once.
func (c *Client) startCallbacks() {
	if c.hasCallbacks.CompareAndSwap(false, true) {
		c.spawn(func(ctx context.Context) {
			c.callbacks.drain(ctx, c.protect, func() { c.warn("OnStateChange is too slow, and has missed changes") })
		})
	}
}

// announce needs the lock of g. Without a cluster, these changes are also the events.
func (c *Client) announce(g *gate, from, to State, reason string) {
	if c.ctx.Err() != nil {
		return
	}
	if callback := g.onStateChange; callback != nil {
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

// protect keeps a panic of the program's code from ending a goroutine of the client.
func (c *Client) protect(callback func()) {
	defer func() {
		if value := recover(); value != nil {
			c.logger().Error("brama: a callback has panicked", "panic", value, "stack", string(debug.Stack()))
		}
	}()
	callback()
}

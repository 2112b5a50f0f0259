package brama

import (
	"context"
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

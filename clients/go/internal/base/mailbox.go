package base

import (
	"context"
	"sync"
)

const MailboxSize = 10_000

// A Mailbox takes values from holders of locks, and hands them to one goroutine in order.
type Mailbox[T any] struct {
	wake Signal

	mu     sync.Mutex
	values []T
	full   bool
}

// NewMailbox returns an empty mailbox.
func NewMailbox[T any]() *Mailbox[T] { return &Mailbox[T]{wake: NewSignal()} }

// Put never blocks. It drops the value if MailboxSize values wait.
func (m *Mailbox[T]) Put(value T) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.full = len(m.values) >= MailboxSize; !m.full {
		m.values = append(m.values, value)
	}
	m.wake.Send()
}

// Drain calls handle for each value, and onLoss where values are missing. After the end of ctx it
// handles those that are there.
func (m *Mailbox[T]) Drain(ctx context.Context, handle func(T), onLoss func()) {
	for last := false; !last; {
		Sleep(ctx, Forever, m.wake)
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

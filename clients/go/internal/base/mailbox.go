package base

import (
	"context"
	"sync"
)

const mailboxSize = 10_000

// A Spawner runs work in a goroutine. It returns false, and runs nothing, if its owner is closed.
type Spawner func(work func(context.Context)) bool

// A Mailbox runs code of the program in order, on behalf of goroutines that hold a lock or must not
// block. It has a goroutine only while tasks are waiting.
type Mailbox struct {
	Spawn Spawner
	// OnLoss runs in the place of tasks that were dropped.
	OnLoss func()

	mu                 sync.Mutex
	tasks              []func()
	isFull, isDraining bool
}

// Put never blocks. It drops the task if too many are waiting, or if Spawn refuses.
func (m *Mailbox) Put(task func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.isDraining = m.isDraining || m.Spawn(m.drain); m.isDraining {
		if m.isFull = len(m.tasks) >= mailboxSize; !m.isFull {
			m.tasks = append(m.tasks, task)
		}
	}
}

func (m *Mailbox) drain(context.Context) {
	for {
		m.mu.Lock()
		tasks, isFull := m.tasks, m.isFull
		m.tasks, m.isFull, m.isDraining = nil, false, len(tasks) > 0
		if m.mu.Unlock(); len(tasks) == 0 {
			return
		}
		if isFull {
			tasks = append(tasks, m.OnLoss)
		}
		for _, task := range tasks {
			task()
		}
	}
}

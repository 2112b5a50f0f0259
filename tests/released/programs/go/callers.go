package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	brama "brama.example/brama.git/clients/go"
)

// A caller makes one guarded call in a goroutine of its own.
type caller struct {
	name            string
	guard           *guard
	command         *command
	gate            <-chan struct{}
	release, cancel func()
	messages        chan struct{}
	raised          atomic.Pointer[error]
}

func startCallers(g *guard, c *command) map[string]*caller {
	callers := map[string]*caller{}
	group, cancelGroup := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for _, name := range c.Calls {
		ctx, cancel := context.WithCancel(group)
		gate := make(chan struct{})
		next := &caller{name: name, guard: g, command: c, gate: gate, messages: make(chan struct{}, 1)}
		next.release, next.cancel = sync.OnceFunc(func() { close(gate) }), cancel
		callers[name] = next
		running.Add(1)
		go func() {
			defer running.Done()
			if err := next.call(ctx); err != nil && c.Group {
				cancelGroup()
			}
		}()
	}
	go func() {
		running.Wait()
		cancelGroup()
	}()
	return callers
}

// feed drops the message if the work has not read the last one.
func (c *caller) feed() {
	select {
	case c.messages <- struct{}{}:
	default:
	}
}

func (c *caller) call(ctx context.Context) error {
	if limit := c.command.Limit.duration(); limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	guarded := c.guard.around(c.work)
	if c.command.Nested {
		guarded = c.guard.around(guarded)
	}
	got, err := guarded.consume(ctx)
	if raised := c.raised.Load(); raised != nil && errors.Is(err, *raised) {
		got = "error"
	} else if err != nil {
		got = describe(ctx, err)
	}
	emit(event{"event": "ended", "call": c.name, "got": got})
	return err
}

func describe(ctx context.Context, err error) string {
	switch {
	case errors.Is(err, WorkError{}), errors.As(err, new(*GetterError)):
		return "error"
	case errors.Is(err, brama.ErrRejected):
		return "rejected"
	case errors.Is(err, context.Canceled):
		return "cancelled"
	case errors.Is(err, context.DeadlineExceeded) && ctx.Err() == context.DeadlineExceeded:
		return "limit"
	case errors.Is(err, context.DeadlineExceeded):
		return "timeout"
	}
	return fmt.Sprintf("other:%T", err)
}

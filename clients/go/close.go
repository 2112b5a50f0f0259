package brama

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// Flush reports all outcomes so far, and waits until the cluster has acknowledged them. If ctx
// ends before that, the error matches its error, and the client keeps trying.
func (c *Client) Flush(ctx context.Context) error {
	if c.runtime.IsAlone() {
		return nil
	}
	ctx, cancel := c.runtime.Limit(ctx)
	defer cancel()
	return c.runtime.Flush(ctx)
}

// Close flushes, ends all subscriptions, and returns when the goroutines and connections of the
// client have ended. The error says that outcomes are lost, or that a callback still runs. Local
// breakers decide about later calls. Close can be called more than once.
//
// If ctx has ended already, as after a signal, [Config.Timeout] takes its place. The flush gives up
// when each node has refused one more attempt. The error then matches the one that ctx had, or else
// [context.DeadlineExceeded].
func (c *Client) Close(ctx context.Context) (err error) {
	ended := ctx.Err()
	if ended != nil {
		ctx = context.WithoutCancel(ctx)
	}
	ctx, cancel := c.runtime.WithTimeout(ctx)
	defer cancel()
	dropped, isFirst := c.runtime.Dropped(), c.closing.CompareAndSwap(false, true)
	if isFirst {
		err = c.flushLast(ctx, cmp.Or(ended, context.DeadlineExceeded))
		c.runtime.ShutDown()
	}
	base.Sleep(ctx, base.Forever, c.runtime.Ended())
	// The flush can have used up the time. The goroutines end at once, unless a callback blocks.
	base.Sleep(context.Background(), time.Second, c.runtime.Ended())
	if dropped = c.runtime.Dropped() - dropped; isFirst && dropped > 0 {
		c.log.Logger().Warn("brama: outcomes are dropped at the close", "count", dropped, "error", err)
		if err == nil || err == ErrDropped {
			return ErrDropped
		}
		return fmt.Errorf("%w: %w", ErrDropped, err)
	}
	select {
	case <-c.runtime.Ended():
		return nil
	default:
		return fmt.Errorf("brama: a callback or another Close still runs: %w", cmp.Or(ctx.Err(), context.DeadlineExceeded))
	}
}

// flushLast gives up when all nodes refuse. Its error then matches end, as after the whole wait.
func (c *Client) flushLast(ctx context.Context, end error) error {
	if c.runtime.IsAlone() {
		return nil
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	began := base.Now()
	c.runtime.Spawn(func(context.Context) {
		c.runtime.AwaitAllDown(ctx, began)
		cancel(fmt.Errorf("%w (%w)", cmp.Or(c.Health().LastError, errors.New("no node can be reached")), end))
	})
	return c.Flush(ctx)
}

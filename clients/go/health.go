package brama

import (
	"context"
	"slices"
)

// Health is what a client knows about itself.
type Health struct {
	// Connected says that there are circuits, and that a node with a quorum sends their updates.
	Connected bool
	// Dropped is the number of outcomes that the client has given up, also at and after Close.
	Dropped uint64
	// LastError is the latest failed request or refused circuit, or nil. It is a [*ClusterError]
	// with the node's own explanation, and it stays after the client has recovered.
	LastError error
}

// Health needs no request.
func (c *Client) Health() Health {
	c.declaring.Lock()
	defer c.declaring.Unlock()
	offline := slices.ContainsFunc(c.watchers, func(w *watcher) bool { return !w.connected() })
	health := Health{Connected: len(c.watchers) > 0 && !offline && !c.alone.Load(), Dropped: c.reporter.dropped.Load()}
	if err := c.lastError.Load(); err != nil {
		health.LastError = err
	}
	return health
}

// noteAttempt follows each attempt on a node. err is nil after an answer. No lock may be held.
func (c *Client) noteAttempt(ctx context.Context, at node, began instant, err *ClusterError) {
	if err != nil && ctx.Err() == context.Canceled {
		return
	} else if err != nil {
		c.lastError.Store(err)
	}
	if c.nodes.note(at, began, err != nil && err.isDown()) {
		for _, g := range c.allGates() {
			g.update(func(instant) {})
		}
	}
}

// noteConnectivity follows each stream that is complete, and each watcher that is offline.
func (c *Client) noteConnectivity(w *watcher, online bool) {
	callback := c.config.OnConnectivity
	if callback == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.offlineWatchers[w] = true; online {
		delete(c.offlineWatchers, w)
	}
	if all := len(c.offlineWatchers) == 0; c.online == nil || *c.online != all {
		c.online = &all
		c.callbacks.put(func() { callback(all) })
	}
}

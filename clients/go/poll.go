package brama

import (
	"context"
	"time"
)

const pollInterval = time.Second

// poll takes the place of a stream for one interval: "Without a stream" in
// docs/internals/protocol.md.
func (w *watcher) poll(ctx context.Context) *ClusterError {
	at, gates, began := w.nextNode(ctx), w.watched(), clock()
	w.notePause(began)
	if err := w.readViews(ctx, at, gates, w.connected()); err != nil || w.notePause(clock()) {
		return err
	}
	for _, g := range gates {
		g.update(func(instant) { g.staleUntil = 0 })
	}
	w.onCurrent(at)
	w.route.failures, w.expectedAt = 0, began.add(pollInterval)
	sleep(ctx, w.expectedAt.since(clock()), nil)
	return nil
}

// readViews registers nothing. Otherwise the cluster could never remove an idle circuit.
func (w *watcher) readViews(ctx context.Context, at node, gates []*gate, withTags bool) *ClusterError {
	request := syncRequest{ClusterID: w.client.clusterID()}
	for _, g := range gates {
		entry := g.wanted()
		if entry.Register = nil; !withTags {
			entry.Tag = ""
		}
		request.Circuits = append(request.Circuits, entry)
	}
	_, err := w.client.sync(ctx, at, request)
	return err
}

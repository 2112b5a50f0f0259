package brama

import (
	"context"
	"time"
)

const pollInterval = time.Second

// poll takes the place of a stream for one interval: "Without a stream" in
// docs/internals/protocol.md.
func (w *watcher) poll(ctx context.Context) *nodeError {
	at, gates, began := w.nextNode(ctx), w.watched(), clock()
	w.notePause(began)
	if err := w.readViews(ctx, at, gates, w.connected()); err != nil || w.notePause(clock()) {
		return err
	}
	for _, g := range gates {
		g.onPolled()
	}
	w.onCurrent(at)
	w.route.restart()
	w.expectedAt = began.add(pollInterval)
	sleep(ctx, w.expectedAt.since(clock()), nil)
	return nil
}

// readViews registers nothing. Otherwise the cluster could never remove an idle circuit.
func (w *watcher) readViews(ctx context.Context, at node, gates []*gate, withTags bool) *nodeError {
	request := syncRequest{ClusterID: w.runtime.ClusterID()}
	for _, g := range gates {
		entry := g.wanted()
		if entry.Register = nil; !withTags {
			entry.Tag = ""
		}
		request.Circuits = append(request.Circuits, entry)
	}
	_, err := w.runtime.sync(ctx, at, request)
	return err
}

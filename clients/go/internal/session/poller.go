package session

import (
	"context"
	"time"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/transport"
)

const pollInterval = time.Second

// poll takes the place of a stream for one interval: "Without a stream" in
// docs/internals/protocol.md.
func (w *watcher) poll(ctx context.Context) *transport.Error {
	at, gates, began := w.nextNode(ctx), w.watched(), base.Now()
	w.notePause(began)
	if err := w.readViews(ctx, at, gates, w.connected()); err != nil || w.notePause(base.Now()) {
		return err
	}
	for _, g := range gates {
		g.OnPolled()
	}
	w.onCurrent(at)
	w.route.Restart()
	w.expectedAt = began.Add(pollInterval)
	base.Sleep(ctx, w.expectedAt.Since(base.Now()), nil)
	return nil
}

// readViews registers nothing. Otherwise the cluster could never remove an idle circuit.
func (w *watcher) readViews(ctx context.Context, at transport.Node, gates []*admission.Gate, withTags bool) *transport.Error {
	request := base.SyncRequest{ClusterID: w.runtime.ClusterID()}
	for _, g := range gates {
		entry := g.Wanted()
		if entry.Register = nil; !withTags {
			entry.Tag = ""
		}
		request.Circuits = append(request.Circuits, entry)
	}
	_, err := w.runtime.sync(ctx, at, request)
	return err
}

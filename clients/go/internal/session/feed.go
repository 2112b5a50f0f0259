package session

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/transport"
)

// This file opens the streams on which a watcher receives the views of its circuits.

// A new stream names all circuits again. So a stream lasts at least this long for each one.
const lifePerCircuit = 2 * time.Millisecond

// A feed is a stream of views whose first message has a quorum.
type feed struct {
	*transport.Stream
	first    *base.SyncResponse
	circuits int
	// cancel ends the context that the stream was opened with.
	cancel context.CancelFunc
}

// connect opens a stream while there is none. It gives up when another node answers first.
func (w *watcher) connect(ctx context.Context) (*feed, *transport.Error) {
	at := w.nextNode(ctx)
	ctx, cancel := context.WithCancel(ctx)
	defer w.runtime.router.CancelAtMove(at, cancel)()
	s, err := w.open(ctx, at)
	if err != nil {
		cancel()
		return nil, err
	}
	s.cancel = cancel
	return s, nil
}

// open uses no field that belongs to the watcher's goroutine.
func (w *watcher) open(ctx context.Context, at transport.Node) (s *feed, err *transport.Error) {
	rt, gates, began := w.runtime, w.watched(), base.Now()
	defer func() { rt.noteAttempt(ctx, at, began, err) }()
	timeout := rt.attemptTimeout()
	request := base.SyncRequest{Client: rt.identity(), ClusterID: rt.ClusterID(), TimeoutMs: nodeTimeout(timeout)}
	for _, g := range gates {
		request.Circuits = append(request.Circuits, g.Watched())
	}
	s = &feed{circuits: len(gates), cancel: func() {}}
	if s.Stream, err = rt.network.OpenStream(ctx, at, http.MethodPost, "/v1/client/watch", base.Encode(request), timeout); err != nil {
		return nil, err
	}
	if s.first, err = s.read(base.Now().Add(timeout)); err == nil && !s.first.HasQuorum {
		rt.rememberModes(s.first)
		err = transport.NoQuorum(at)
	}
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s *feed) read(silentAt base.Instant) (*base.SyncResponse, *transport.Error) {
	data, err := s.Next(silentAt)
	if err != nil {
		return nil, err
	}
	var message base.SyncResponse
	if err := json.Unmarshal(data, &message); err != nil {
		return nil, transport.Broken(s.Node, err)
	}
	return &message, nil
}

func (s *feed) close() {
	s.Stream.Close()
	s.cancel()
}

// A replacement opens the next stream while the current one works, and then ends the current one.
type replacement struct {
	cancel context.CancelFunc
	// opened is closed after at most one stream.
	opened chan *feed
}

func (w *watcher) replace(ctx context.Context, current *feed) *replacement {
	ctx, cancel := context.WithCancel(ctx)
	r := &replacement{cancel, make(chan *feed, 1)}
	go func() {
		defer close(r.opened)
		if next := w.openNext(ctx, current); next != nil {
			r.opened <- next
			current.End()
		}
	}()
	return r
}

// take is the next stream, after the replacement has ended the current one.
func (r *replacement) take() *feed {
	next := <-r.opened
	next.cancel, r.cancel = r.cancel, func() {}
	return next
}

// discard waits for the goroutine, and closes a stream that was not taken.
func (r *replacement) discard() {
	r.cancel()
	for next := range r.opened {
		next.close()
	}
}

// openNext opens a stream with the new circuits, or one to the first node. It returns nil only
// after the end of ctx.
func (w *watcher) openNext(ctx context.Context, current *feed) *feed {
	rt := w.runtime
	base.Sleep(ctx, max(time.Duration(current.circuits)*lifePerCircuit, rt.pace.Load().Keep.Duration()), nil)
	route, returnAt := rt.router.From(current.Node), base.Now().Add(returnDelay())
	for polledAt := base.Now(); ctx.Err() == nil; {
		if added := w.watched()[current.circuits:]; len(added) > 0 {
			next, err := w.open(ctx, route.Node(ctx))
			if err == nil {
				return next
			}
			// A node that is full still answers requests. After an error, the next poll follows.
			if base.Now().Since(polledAt) >= pollInterval {
				_ = w.readViews(ctx, current.Node, added, true)
				polledAt = base.Now()
			}
			route.Next(ctx, err)
		} else if now := base.Now(); now < returnAt {
			base.Sleep(ctx, returnAt.Since(now), w.added)
		} else {
			if home := rt.nodes.First(); home != current.Node && rt.pace.Load().Spread > 0 {
				if next, err := w.open(ctx, rt.nodes.Confirm(ctx, home)); err == nil {
					return next
				}
			}
			returnAt = base.Now().Add(returnDelay())
		}
	}
	return nil
}

// returnDelay is the time until the next attempt to return to the first node.
func returnDelay() time.Duration { return base.Jitter(time.Second, 5, 30) }

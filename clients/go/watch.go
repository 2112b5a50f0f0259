package brama

import (
	"context"
	"encoding/json"
	"net/http"
	"time"
)

// A new stream names all circuits again. So a stream lasts at least this long for each one.
const lifePerCircuit = 2 * time.Millisecond

// A feed is a stream of views whose first message has a quorum.
type feed struct {
	*stream
	first    *syncResponse
	circuits int
	// It ends the context that it was opened with.
	cancel context.CancelFunc
}

// connect opens a stream while there is none. It gives up when another node answers first.
func (w *watcher) connect(ctx context.Context) (*feed, *nodeError) {
	at := w.nextNode(ctx)
	ctx, cancel := context.WithCancel(ctx)
	defer w.runtime.router.cancelAtMove(at, cancel)()
	s, err := w.open(ctx, at)
	if err != nil {
		cancel()
		return nil, err
	}
	s.cancel = cancel
	return s, nil
}

// open uses no field that belongs to the watcher's goroutine.
func (w *watcher) open(ctx context.Context, at node) (s *feed, err *nodeError) {
	rt, gates, began := w.runtime, w.watched(), clock()
	defer func() { rt.noteAttempt(ctx, at, began, err) }()
	timeout := rt.attemptTimeout()
	request := syncRequest{Client: rt.identity(), ClusterID: rt.ClusterID(), TimeoutMs: nodeTimeout(timeout)}
	for _, g := range gates {
		request.Circuits = append(request.Circuits, g.watched())
	}
	s = &feed{circuits: len(gates), cancel: func() {}}
	if s.stream, err = rt.network.openStream(ctx, at, http.MethodPost, "/v1/client/watch", encode(request), timeout); err != nil {
		return nil, err
	}
	if s.first, err = s.read(clock().add(timeout)); err == nil && !s.first.HasQuorum {
		rt.hearModes(s.first)
		err = noQuorum(at)
	}
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s *feed) read(silentAt instant) (*syncResponse, *nodeError) {
	data, err := s.next(silentAt)
	if err != nil {
		return nil, err
	}
	var message syncResponse
	if err := json.Unmarshal(data, &message); err != nil {
		return nil, broken(s.node, err)
	}
	return &message, nil
}

func (s *feed) close() {
	s.stream.close()
	s.cancel()
}

// A replacement opens the next stream while the current one works, and then ends the current one.
type replacement struct {
	cancel context.CancelFunc
	// It is closed after at most one stream.
	opened chan *feed
}

func (w *watcher) replace(ctx context.Context, current *feed) *replacement {
	ctx, cancel := context.WithCancel(ctx)
	r := &replacement{cancel, make(chan *feed, 1)}
	go func() {
		defer close(r.opened)
		if next := w.openNext(ctx, current); next != nil {
			r.opened <- next
			current.endAt(0)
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
	sleep(ctx, max(time.Duration(current.circuits)*lifePerCircuit, rt.pace.Load().Keep.duration()), nil)
	route, returnAt := rt.router.from(current.node), clock().add(returnDelay())
	for polledAt := clock(); ctx.Err() == nil; {
		if added := w.watched()[current.circuits:]; len(added) > 0 {
			next, err := w.open(ctx, route.node(ctx))
			if err == nil {
				return next
			}
			// A node that is full still answers requests. After an error, the next poll follows.
			if clock().since(polledAt) >= pollInterval {
				_ = w.readViews(ctx, current.node, added, true)
				polledAt = clock()
			}
			route.next(ctx, err)
		} else if now := clock(); now < returnAt {
			sleep(ctx, returnAt.since(now), w.added)
		} else {
			if home := rt.nodes.first(); home != current.node && rt.pace.Load().Spread > 0 {
				if next, err := w.open(ctx, rt.nodes.confirm(ctx, home)); err == nil {
					return next
				}
			}
			returnAt = clock().add(returnDelay())
		}
	}
	return nil
}

// returnDelay is the time until the next attempt to return to the first node.
func returnDelay() time.Duration { return jitter(time.Second, 5, 30) }

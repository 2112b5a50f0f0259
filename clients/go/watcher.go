package brama

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	watchedCircuits = 1000
	watchedBytes    = 800 << 10
	noQuorumLimit   = 500 * time.Millisecond
	// A new stream names all circuits again. So a stream lasts at least this long for each one.
	lifePerCircuit = 2 * time.Millisecond
)

// A watcher keeps the views of some circuits current: "Watch" in docs/protocol.md.
type watcher struct {
	client *Client
	// These belong to the watcher's goroutine.
	route      route
	spread     time.Duration
	expectedAt instant // When the next message is due.
	warned     bool
	lastPause  *pause

	mu        sync.Mutex
	gates     []*gate
	size      int
	offlineAt instant // never while there is a stream.
	// The current stream once it has sent all views, and the number of its circuits.
	stream   *stream
	watched  int
	reopenAt instant
}

// add reports whether the watcher had room.
func (w *watcher) add(g *gate) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.gates) >= watchedCircuits || w.size >= watchedBytes {
		return false
	}
	w.gates, w.size = append(w.gates, g), w.size+len(encode(g.name))
	g.setOfflineAt(w.offlineAt)
	if w.stream != nil && len(w.gates) == w.watched+1 {
		w.stream.endAt(w.reopenAt)
	}
	return true
}

func (w *watcher) connected() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.offlineAt == never
}

func (w *watcher) run(ctx context.Context) {
	defer w.setOfflineAt(0)
	for ctx.Err() == nil {
		if err := w.follow(ctx); err != nil && ctx.Err() == nil {
			w.leave(ctx, err)
		}
	}
}

// follow reads one stream. It returns nil if the client itself wants another one.
func (w *watcher) follow(ctx context.Context) *ClusterError {
	c, node := w.client, w.route.node()
	w.mu.Lock()
	gates := slices.Clone(w.gates)
	w.mu.Unlock()
	timeout := c.attemptTimeout()
	w.notePause(clock())
	request := syncRequest{Client: c.identity(), ClusterID: c.clusterID(), TimeoutMs: nodeTimeout(timeout)}
	for _, g := range gates {
		request.Circuits = append(request.Circuits, g.watched())
	}
	s, err := c.network.openStream(ctx, node, http.MethodPost, "/v1/client/watch", encode(request), timeout)
	if err != nil {
		return err
	}
	defer w.close(s)

	silentAt, leaveAt := clock().add(timeout), never
	goHomeAt := clock().add(jitter(time.Second, 5, 30))
	for cluster, complete := (*string)(nil), false; ; {
		data, err := s.next(min(silentAt, leaveAt))
		now := clock()
		if w.notePause(now) || s.hasEnded(now) || (cluster != nil && cluster != c.cluster.Load()) {
			return nil
		} else if err != nil {
			return err
		}
		var message syncResponse
		if err := json.Unmarshal(data, &message); err != nil {
			return broken(node, err)
		}
		if !message.HasQuorum {
			// The node does not send the views of this message again.
			leaveAt = min(leaveAt, now.add(noQuorumLimit+c.crowdDelay()))
			if !complete || len(message.Views) > 0 || now >= leaveAt {
				return noQuorum(node)
			}
			continue
		}
		heartbeat := cmp.Or(message.Pace.Heartbeat.duration(), time.Second)
		w.spread, w.expectedAt = message.Pace.Spread.duration(), now.add(heartbeat)
		silentAt, leaveAt = w.expectedAt.add(heartbeat).add(w.spread), never
		cluster = c.apply(&message, true)
		switch {
		case message.More:
		case !complete:
			complete = true
			w.onComplete(s, len(gates), now)
		case w.spread > 0 && now >= goHomeAt && w.route.index != 0:
			w.route.index, w.spread = 0, 0
			return nil
		default:
			w.route.failures = 0
		}
	}
}

// notePause reports whether the process was suspended since the last call. Then the node is not at
// fault, but the messages of its stream are old, and the gates wait for all views.
func (w *watcher) notePause(now instant) bool {
	p := w.client.timekeeper.pauseBefore(now)
	if p == w.lastPause {
		return false
	}
	if w.lastPause = p; w.connected() {
		w.setOfflineAt(now.add(w.client.config.UnreachableAfter))
	}
	return true
}

// onComplete follows the last of the first messages.
func (w *watcher) onComplete(s *stream, circuits int, now instant) {
	w.client.streamNode.Store(int32(w.route.index))
	w.client.streams.Add(1)
	w.setOfflineAt(never)
	w.mu.Lock()
	w.stream, w.watched, w.reopenAt = s, circuits, now.add(time.Duration(circuits)*lifePerCircuit)
	if len(w.gates) > circuits {
		s.endAt(w.reopenAt)
	}
	w.mu.Unlock()
	if w.warned {
		w.warned = false
		w.client.logger().Info("brama: the cluster decides again", "node", w.route.node().address)
	}
}

func (w *watcher) close(s *stream) {
	w.mu.Lock()
	if w.stream != nil {
		w.stream = nil
		w.client.streams.Add(-1)
	}
	w.mu.Unlock()
	s.close()
}

func (w *watcher) leave(ctx context.Context, err *ClusterError) {
	c, now := w.client, clock()
	if w.connected() {
		w.setOfflineAt(min(now, w.expectedAt).add(c.config.UnreachableAfter + c.crowdDelay()))
	}
	if now >= w.offlineAt && !w.warned {
		w.warned = true
		c.logger().Warn("brama: deciding without the cluster", "on_unreachable", c.config.OnUnreachable, "error", err)
		// A state that changes by the time alone is announced now.
		w.setOfflineAt(now)
	}
	wait := jitter(w.spread, 0.5, 2)
	if w.spread >= crowdedSpread {
		c.reporter.bePatient(now.add(wait))
	}
	sleep(ctx, wait, nil)
	w.spread = 0
	w.route.next(ctx, err)
}

func (w *watcher) setOfflineAt(at instant) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if at != w.offlineAt {
		w.offlineAt = at
		for _, g := range w.gates {
			g.setOfflineAt(at)
		}
	}
}

func noQuorum(node endpoint) *ClusterError {
	return &ClusterError{Node: node.address, Reason: reasonNoLeader, Err: errors.New("the node has no quorum")}
}

package brama

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"
)

const (
	watchedCircuits = 1000
	watchedBytes    = 800 << 10
	noQuorumLimit   = 500 * time.Millisecond
)

// A watcher keeps the views of some circuits current: "Watch" in docs/internals/protocol.md.
// watch.go opens its streams, and poll.go works without them.
type watcher struct {
	runtime *clientRuntime
	added   signal
	search  *nodeSearch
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
}

// add reports whether the watcher had room.
func (w *watcher) add(g *gate) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.gates) >= watchedCircuits || w.size >= watchedBytes {
		return false
	}
	w.gates, w.size = append(w.gates, g), w.size+len(encode(g.Name()))
	g.attach(w.search, w.offlineAt)
	w.added.send()
	w.search.wake.send()
	return true
}

// watched are the gates so far. Later ones are only appended.
func (w *watcher) watched() []*gate {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clip(w.gates)
}

func (w *watcher) connected() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.offlineAt == never
}

func (w *watcher) untilOffline() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.offlineAt.since(clock())
}

// nextNode begins an attempt.
func (w *watcher) nextNode(ctx context.Context) node {
	at := w.route.node(ctx)
	w.search.onAttempt(at)
	return at
}

func (w *watcher) run(ctx context.Context) {
	defer w.setOfflineAt(0)
	// A stream that follow returns is followed also after the end of ctx, which closes it.
	for next := (*feed)(nil); ctx.Err() == nil || next != nil; {
		var err *nodeError
		if !w.runtime.settings.UsesStream {
			err = w.poll(ctx)
		} else if next == nil {
			w.notePause(clock())
			next, err = w.connect(ctx)
		} else {
			next, err = w.follow(ctx, next)
		}
		if err != nil && ctx.Err() == nil && !w.notePause(clock()) {
			w.leave(ctx, err)
		}
	}
}

// follow reads one stream, and returns the one that replaces it. It returns neither that nor an
// error if the stream is out of date.
func (w *watcher) follow(ctx context.Context, s *feed) (*feed, *nodeError) {
	rt, message := w.runtime, s.first
	defer s.close()
	w.route.current = s.node
	var cluster *string
	var replacing *replacement
	var err *nodeError
	for silentAt, leaveAt := never, never; ; message, err = s.read(min(silentAt, leaveAt)) {
		now := clock()
		switch {
		case w.notePause(now) || (cluster != nil && cluster != rt.cluster.Load()):
			return nil, nil
		case s.hasEnded(now):
			return replacing.take(), nil
		case err != nil:
			rt.noteAttempt(ctx, s.node, now, err)
			return nil, err
		case !message.HasQuorum:
			rt.hearModes(message)
			// The node does not send the views of this message again.
			leaveAt = min(leaveAt, now.add(noQuorumLimit+rt.CrowdDelay()))
			if replacing == nil || len(message.Views) > 0 || now >= leaveAt {
				return nil, noQuorum(s.node)
			}
			continue
		}
		heartbeat := cmp.Or(message.Pace.Heartbeat.duration(), time.Second)
		w.spread, w.expectedAt = message.Pace.Spread.duration(), now.add(heartbeat)
		silentAt, leaveAt = w.expectedAt.add(heartbeat).add(w.spread), never
		rt.noteAttempt(ctx, s.node, now, nil)
		if cluster = rt.apply(s.node, message, true); replacing != nil {
			w.route.restart()
		} else if !message.More {
			defer rt.router.countStream()()
			w.onCurrent(s.node)
			replacing = w.replace(ctx, s)
			defer replacing.discard()
		}
	}
}

// notePause reports whether the process was paused since the last call. Then the node is not at
// fault, but the messages of its stream are old, and the gates wait for all views.
func (w *watcher) notePause(now instant) bool {
	p := w.runtime.stalls.pauseBefore(now)
	if p == w.lastPause {
		return false
	}
	if w.lastPause = p; w.connected() {
		w.setOfflineAt(now.add(w.runtime.settings.UnreachableAfter))
	}
	return true
}

// onCurrent follows the last of the views that a node sends at first.
func (w *watcher) onCurrent(at node) {
	rt := w.runtime
	w.search.onConnected()
	if rt.router.setStreamNode(at); !w.connected() {
		rt.noQuorumAt.Store(0)
		rt.router.moveTo(at)
	}
	w.route.skipMoves()
	w.setOfflineAt(never)
	rt.noteConnectivity(w, true)
	if w.warned {
		w.warned = false
		rt.log.write(slog.LevelInfo, "the cluster decides again", "node", at.address)
	}
}

func (w *watcher) leave(ctx context.Context, err *nodeError) {
	rt, now := w.runtime, clock()
	if w.connected() {
		w.setOfflineAt(min(now, w.expectedAt).add(rt.settings.UnreachableAfter + rt.CrowdDelay()))
	} else if w.route.hasMoved() {
		return // Another node has answered first.
	}
	w.search.wake.send()
	if rt.lastError.Store(err); !err.temporary() {
		rt.log.warn("the node refuses the client", "error", err)
	}
	if now >= w.offlineAt && !w.warned {
		w.warned = true
		rt.log.write(slog.LevelWarn, "deciding without the cluster", "on_unreachable", rt.settings.OnUnreachable, "error", err)
		rt.noteConnectivity(w, false)
		// A state that changes by the time alone is announced now.
		w.setOfflineAt(now)
	}
	wait := jitter(w.spread, 0.5, 2)
	if w.spread >= crowdedSpread {
		rt.reporter.delayUntil(now.add(wait))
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

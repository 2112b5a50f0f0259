package session

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/transport"
)

const (
	watchedCircuits = 1000
	watchedBytes    = 800 << 10
	noQuorumLimit   = 500 * time.Millisecond
)

// A watcher keeps the views of some circuits current: "Watch" in docs/internals/protocol.md.
// feed.go opens its streams, and poller.go works without them.
type watcher struct {
	runtime *Runtime
	added   base.Signal
	search  *nodeSearch
	stop    context.CancelFunc
	// These belong to the watcher's goroutine.
	route      transport.Route
	spread     time.Duration
	expectedAt base.Instant // When the next message is due.
	warned     bool
	lastPause  *base.Pause

	mu        sync.Mutex
	gates     []*admission.Gate
	size      int
	offlineAt base.Instant // Never while there is a stream.
	// Its gates belong to other watchers.
	isRetired bool
}

// add reports whether the watcher had room.
func (w *watcher) add(g *admission.Gate) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.isFull() {
		return false
	}
	w.gates, w.size = append(w.gates, g), w.size+len(base.Encode(g.Name()))
	g.Attach(w.search, w.offlineAt)
	w.added.Send()
	w.search.wake.Send()
	return true
}

func (w *watcher) isFull() bool { return len(w.gates) >= watchedCircuits || w.size >= watchedBytes }

// retireUnlessFull stops the watcher if it has room or a forgotten gate.
func (w *watcher) retireUnlessFull() (gates []*admission.Gate, offlineAt base.Instant, isRetired bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.isRetired = !w.isFull() || slices.ContainsFunc(w.gates, (*admission.Gate).IsForgotten); w.isRetired {
		w.stop()
	}
	return w.gates, w.offlineAt, w.isRetired
}

// watched are the gates so far. Later ones are only appended.
func (w *watcher) watched() []*admission.Gate {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clip(w.gates)
}

func (w *watcher) connected() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.offlineAt == base.Never
}

func (w *watcher) untilOffline() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.offlineAt.Since(base.Now())
}

// nextNode begins an attempt.
func (w *watcher) nextNode(ctx context.Context) transport.Node {
	at := w.route.Node(ctx)
	w.search.onAttempt(at)
	return at
}

func (w *watcher) run(ctx context.Context) {
	defer w.setOfflineAt(0)
	// A stream that follow returns is followed also after the end of ctx, which closes it.
	for next := (*feed)(nil); ctx.Err() == nil || next != nil; {
		var err *transport.Error
		if !w.runtime.settings.UsesStream {
			err = w.poll(ctx)
		} else if next == nil {
			w.notePause(base.Now())
			next, err = w.connect(ctx)
		} else {
			next, err = w.follow(ctx, next)
		}
		if err != nil && ctx.Err() == nil && !w.notePause(base.Now()) {
			w.leave(ctx, err)
		}
	}
}

// follow reads one stream, and returns the one that replaces it. It returns neither that nor an
// error if the stream is out of date.
func (w *watcher) follow(ctx context.Context, s *feed) (*feed, *transport.Error) {
	rt, message := w.runtime, s.first
	defer s.close()
	w.route.Current = s.Node
	var cluster *string
	var replacing *replacement
	var err *transport.Error
	for silentAt, leaveAt := base.Never, base.Never; ; message, err = s.read(min(silentAt, leaveAt)) {
		now := base.Now()
		switch {
		case w.notePause(now) || (cluster != nil && cluster != rt.cluster.Load()):
			return nil, nil
		case s.HasEnded():
			return replacing.take(), nil
		case err != nil:
			rt.noteAttempt(ctx, s.Node, now, err)
			return nil, err
		case !message.HasQuorum:
			rt.rememberModes(message)
			// The node does not send the views of this message again.
			leaveAt = min(leaveAt, now.Add(noQuorumLimit+rt.BusyNodeDelay()))
			if replacing == nil || len(message.Views) > 0 || now >= leaveAt {
				return nil, transport.NoQuorum(s.Node)
			}
			continue
		}
		heartbeat := cmp.Or(message.Pace.Heartbeat.Duration(), time.Second)
		w.spread, w.expectedAt = message.Pace.Spread.Duration(), now.Add(heartbeat)
		silentAt, leaveAt = w.expectedAt.Add(heartbeat).Add(w.spread), base.Never
		rt.noteAttempt(ctx, s.Node, now, nil)
		if cluster = rt.apply(s.Node, message, true); replacing != nil {
			w.route.Restart()
		} else if !message.More {
			defer rt.router.CountStream()()
			w.onCurrent(s.Node)
			replacing = w.replace(ctx, s)
			defer replacing.discard()
		}
	}
}

// notePause reports whether the process was paused since the last call. Then the node is not at
// fault, but the messages of its stream are old, and the gates wait for all views.
func (w *watcher) notePause(now base.Instant) bool {
	p := w.runtime.stalls.PauseBefore(now)
	if p == w.lastPause {
		return false
	}
	if w.lastPause = p; w.connected() {
		w.setOfflineAt(now.Add(w.runtime.settings.UnreachableAfter))
	}
	return true
}

// onCurrent follows the last of the views that a node sends at first.
func (w *watcher) onCurrent(at transport.Node) {
	rt := w.runtime
	w.search.onConnected()
	if rt.router.SetStreamNode(at); !w.connected() {
		rt.noQuorumAt.Store(0)
		rt.router.MoveTo(at)
	}
	w.route.SkipMoves()
	w.setOfflineAt(base.Never)
	rt.noteConnectivity(w, true)
	if w.warned {
		w.warned = false
		rt.log.Write(slog.LevelInfo, "the cluster decides again", "node", at.Address)
	}
}

func (w *watcher) leave(ctx context.Context, err *transport.Error) {
	rt, now := w.runtime, base.Now()
	if w.connected() {
		w.setOfflineAt(min(now, w.expectedAt).Add(rt.settings.UnreachableAfter + rt.BusyNodeDelay()))
	} else if w.route.HasMoved() {
		return // Another node has answered first.
	}
	w.search.wake.Send()
	if rt.lastError.Store(err); !err.Temporary() {
		rt.log.Warn("the node refuses the client", "error", err)
	}
	if now >= w.offlineAt && !w.warned {
		w.warned = true
		rt.log.Write(slog.LevelWarn, "deciding without the cluster", "on_unreachable", rt.settings.OnUnreachable, "error", err)
		rt.noteConnectivity(w, false)
		// A state that changes by the time alone is announced now.
		w.setOfflineAt(now)
	}
	wait := base.Jitter(w.spread, 0.5, 2)
	if w.spread >= busyNodeSpread {
		rt.reporter.delayUntil(now.Add(wait))
	}
	base.Sleep(ctx, wait, nil)
	w.spread = 0
	w.route.Next(ctx, err)
}

func (w *watcher) setOfflineAt(at base.Instant) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if at != w.offlineAt && !w.isRetired {
		w.offlineAt = at
		for _, g := range w.gates {
			g.SetOfflineAt(at)
		}
	}
}

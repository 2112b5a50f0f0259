package session

import (
	"context"
	"slices"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
	"brama.example/brama.git/clients/go/internal/transport"
)

// This file answers what the client currently knows about the cluster: whether it is reachable,
// whether it has a quorum, and how busy its nodes are.

// From this spread_ms on, "Fleets of thousands" in docs/internals/protocol.md applies.
const busyNodeSpread = 100 * time.Millisecond

// IsConnected reports whether there are gates, and a node with a quorum sends all their views.
func (rt *Runtime) IsConnected() bool {
	rt.adding.Lock()
	defer rt.adding.Unlock()
	offline := slices.ContainsFunc(rt.watchers, func(w *watcher) bool { return !w.connected() })
	return len(rt.watchers) > 0 && !offline && !rt.alone.Load()
}

// LatestError is the latest failed request or refused circuit, or nil.
func (rt *Runtime) LatestError() *transport.Error { return rt.lastError.Load() }

// IsUnreachable reports whether each node has refused its latest attempt.
func (rt *Runtime) IsUnreachable() bool { return rt.nodes.AreUnreachable() }

// AwaitAllDown waits until no node was reached by an attempt from that time on, or until ctx ends.
func (rt *Runtime) AwaitAllDown(ctx context.Context, since base.Instant) {
	rt.nodes.AwaitAllDown(ctx, since)
}

// MaxShare limits the share of calls that a gate samples, from 0 to 1.
func (rt *Runtime) MaxShare() float64 { return rt.pace.Load().MaxShare }

// ClusterID is "" until a node with a quorum has answered.
func (rt *Runtime) ClusterID() string { return *rt.cluster.Load() }

// ReportInterval is that of the settings, or a longer one that the cluster asks for.
func (rt *Runtime) ReportInterval() time.Duration {
	return max(rt.settings.ReportInterval, rt.pace.Load().Report.Duration())
}

// LacksQuorum reports whether a node has lately answered without a quorum.
func (rt *Runtime) LacksQuorum(now base.Instant) bool {
	return now < base.Instant(rt.noQuorumAt.Load()).Add(noQuorumMemory+rt.BusyNodeDelay())
}

// BusyNodeDelay is what a client of a large fleet adds to its timeouts, and else 0.
func (rt *Runtime) BusyNodeDelay() time.Duration {
	if spread := rt.pace.Load().Spread.Duration(); spread >= busyNodeSpread {
		return 2 * spread
	}
	return 0
}

func (rt *Runtime) attemptTimeout() time.Duration { return 2*time.Second + rt.BusyNodeDelay() }

// nodeTimeout is timeout_ms: a little less than the client waits.
func nodeTimeout(timeout time.Duration) int64 {
	return min(max((timeout-timeout/20).Milliseconds(), 1), 60_000)
}

// noteAttempt follows each attempt on a node. err is nil after an answer. No lock may be held.
func (rt *Runtime) noteAttempt(ctx context.Context, at transport.Node, began base.Instant, err *transport.Error) {
	if err != nil && ctx.Err() == context.Canceled {
		return
	} else if err != nil {
		rt.lastError.Store(err)
	}
	// A node that is only silent can still answer, so it is not down.
	if rt.nodes.Note(at, began, err != nil && err.IsUnanswered() && !outcome.IsTimeout(err.Err)) {
		for _, g := range rt.allGates() {
			g.OnUnreachable()
		}
	}
}

// noteConnectivity follows each stream that is complete, and each watcher that is offline.
func (rt *Runtime) noteConnectivity(w *watcher, online bool) {
	if rt.onConnectivity == nil {
		return
	}
	rt.connecting.Lock()
	defer rt.connecting.Unlock()
	if rt.offlineWatchers[w] = true; online {
		delete(rt.offlineWatchers, w)
	}
	if all := len(rt.offlineWatchers) == 0; rt.online == nil || *rt.online != all {
		rt.online = &all
		rt.onConnectivity(all)
	}
}

package admission

import "brama.example/brama.git/clients/go/internal/base"

// A heardMode is what the nodes without a quorum have said about the mode of a circuit, if that is
// newer than its view: "Modes without a quorum" in docs/internals/protocol.md.
type heardMode struct {
	// cluster is "" until such a node has answered.
	cluster  string
	revision uint64
	// Only the fields that withModeOf takes count.
	view view
	// The gate's view does not have the mode yet.
	isPending bool
	// The client has found no quorum in time for a call.
	isDue bool
	// Each node has answered without a quorum, or has failed.
	isFinal bool
}

// HearMode takes the view of a node without a quorum. Only its mode can come to decide.
func (g *Gate) HearMode(message *base.CircuitView, cluster string) {
	g.update(func(now base.Instant) {
		h := &g.heard
		if h.cluster != "" && h.cluster != cluster {
			return
		}
		if h.cluster = cluster; message.Revision > max(h.revision, g.view.revision) {
			h.revision, h.view, h.isPending = message.Revision, newView(message, &g.registration, now), true
			if h.view.modeUntil != 0 || g.view.modeUntil != 0 {
				g.view.tag = "" // A node with a quorum must answer this with a view.
			}
		}
	})
}

// OnNoQuorum says that each node has answered without a quorum, or has failed.
func (g *Gate) OnNoQuorum() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if h := &g.heard; !h.isFinal && h.cluster != "" {
		h.isDue, h.isFinal = true, true
		g.changed(base.Now())
	}
}

// LacksView reports whether a call would wait for a view.
func (g *Gate) LacksView() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.view.missing() || base.Now() < g.staleUntil
}

// awaitView returns until when the call waits for a view.
func (g *Gate) awaitView(now base.Instant, call *caller) base.Instant {
	v, h := &g.view, &g.heard
	until := min(g.staleUntil, g.offlineAt)
	if v.missing() && (now < g.offlineAt || g.awaitsMode(now)) {
		until = max(until, g.awaitRegistration(now))
	}
	if call.askedAt >= until || (h.isFinal && now < v.modeUntil) {
		h.isDue = h.isDue || v.missing()
		return 0
	}
	if until = min(until, call.view); now >= until {
		h.isDue = true
	} else if g.search != nil && g.offlineAt != base.Never {
		g.search.Need(until.Since(call.askedAt))
	}
	return until
}

// wouldAwaitView reports whether awaitView would make a new call wait. It changes nothing.
func (g *Gate) wouldAwaitView(now base.Instant) bool {
	if g.env.Cluster.IsUnreachable() || (g.heard.isFinal && now < g.view.modeUntil) {
		return false
	}
	asks := g.view.missing() && (now < g.offlineAt || g.awaitsMode(now))
	return now < min(g.staleUntil, g.offlineAt) || (asks && (g.needsRegistration(now) || now < g.awaitViewUntil))
}

// awaitsMode reports whether the circuit is new, and a node without a quorum can tell its mode.
// Its first calls then wait even while the client is offline.
func (g *Gate) awaitsMode(now base.Instant) bool {
	return g.heard.cluster == "" && g.view.revision == 0 && !g.env.Alone.Load() && g.env.Cluster.LacksQuorum(now)
}

// obeyHeardMode puts the heard mode, or its absence, into the view once no quorum is in reach.
func (g *Gate) obeyHeardMode(now base.Instant) {
	h := &g.heard
	if !h.isPending || (!h.isDue && now < g.offlineAt) {
		return
	}
	h.isPending, h.isDue = false, true
	if now < h.view.modeUntil {
		g.replaceView(g.view.withModeOf(&h.view), now)
	} else if now < g.view.modeUntil {
		g.replaceView(g.view.withModeOf(&view{admit: base.AdmitAll, state: base.StateClosed, modeUntil: now}), now)
	}
}

// reviewHeardMode follows a view with a quorum. That ends the heard mode, unless it is older.
func (g *Gate) reviewHeardMode() {
	if h := &g.heard; h.revision > g.view.revision && h.cluster == g.env.Cluster.ClusterID() {
		h.isPending, g.view.tag = true, ""
	} else {
		*h = heardMode{}
	}
}

// withModeOf takes from other only what its mode decides.
func (v *view) withModeOf(other *view) view {
	return view{
		admit: other.admit, state: other.state, reason: other.reason, retryAt: other.retryAt, modeUntil: other.modeUntil,
		revision: v.revision, generation: v.generation, slow: v.slow, classes: v.classes, offline: v.offline, defaults: v.defaults,
	}
}

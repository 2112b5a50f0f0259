package admission

import "brama.example/brama.git/clients/go/internal/base"

// This file has the wait of a call for its first view, and the modes from nodes without a quorum.
// See "Heard modes" in docs/internals/mechanisms.md.

// A heardMode is what nodes without a quorum have said, if that is newer than the gate's view.
type heardMode struct {
	// The id of the cluster of those nodes, or "" until one has answered.
	cluster  string
	revision uint64
	// The newest view of those nodes. Only its mode is used, with the decision and reason of it.
	view view
	// The gate's view does not have the mode yet.
	isPending bool
	// The heard mode may decide now, because a call has waited in vain for a node with a quorum.
	isDue bool
	// Each node has answered without a quorum, or has failed.
	isFinal bool
}

// HearMode takes the view of a node without a quorum, for obeyHeardMode.
func (g *Gate) HearMode(message *base.CircuitView, cluster string) {
	g.update(func(now base.Instant) {
		h := &g.heard
		if h.cluster != "" && h.cluster != cluster {
			return
		}
		if h.cluster = cluster; message.Revision > max(h.revision, g.view.revision) {
			h.revision, h.view, h.isPending = message.Revision, newView(message, &g.registration, now), true
			if h.view.modeUntil != 0 || g.view.modeUntil != 0 {
				// Without the tag, the next node with a quorum sends its view, which can end the
				// heard mode.
				g.view.tag = ""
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

// awaitView returns until when the call waits for a first view or one after a pause, or 0.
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

// awaitsMode reports whether the circuit has never had a view, while a node without a quorum is in
// reach and could tell its mode. The first calls then wait for that, even if the client is offline.
func (g *Gate) awaitsMode(now base.Instant) bool {
	return g.heard.cluster == "" && g.view.revision == 0 && !g.env.Alone.Load() && g.env.Cluster.LacksQuorum(now)
}

// obeyHeardMode sets or lifts the mode of the gate's view, once the client has found no quorum.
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

// reviewHeardMode lets a view with a quorum end the heard mode, unless that is newer.
func (g *Gate) reviewHeardMode() {
	if h := &g.heard; h.revision > g.view.revision && h.cluster == g.env.Cluster.ClusterID() {
		h.isPending, g.view.tag = true, ""
	} else {
		*h = heardMode{}
	}
}

// withModeOf returns a view with the mode of other, and the rules of v.
func (v *view) withModeOf(other *view) view {
	return view{
		admit: other.admit, state: other.state, reason: other.reason, retryAt: other.retryAt, modeUntil: other.modeUntil,
		revision: v.revision, generation: v.generation, slow: v.slow, classes: v.classes, offline: v.offline, defaults: v.defaults,
	}
}

package admission

import "brama.example/brama.git/clients/go/internal/base"

// This file lets an operator's forced mode reach a client while the cluster has no quorum. A node
// without a quorum can be out of date, so the gate only remembers the newest mode that such nodes
// have told it, and obeys that once it has found no node with a quorum. A call's wait for its first
// view is here too, because the end of that wait is when the last known mode takes effect. See
// "Last known mode" in docs/internals/protocol.md.

// A lastKnownMode is what nodes without a quorum have said, if that is newer than the gate's view.
type lastKnownMode struct {
	// The id of the cluster of those nodes, or "" until one has answered.
	cluster  string
	revision uint64
	// The newest view of those nodes. Only its mode is used, with the decision and reason of it.
	view view
	// The gate's view does not have the mode yet.
	isPending bool
	// The last known mode may decide now, because a call has waited in vain for a node with a
	// quorum.
	isDue bool
	// Each node has answered without a quorum, or has failed.
	isFinal bool
}

// OnViewWithoutQuorum takes the view of a node without a quorum, for obeyLastKnownMode.
func (g *Gate) OnViewWithoutQuorum(message *base.CircuitView, cluster string) {
	g.update(func(now base.Instant) {
		m := &g.lastKnownMode
		if m.cluster != "" && m.cluster != cluster {
			return
		}
		if m.cluster = cluster; message.Revision > max(m.revision, g.view.revision) {
			m.revision, m.view, m.isPending = message.Revision, newView(message, &g.registration, now), true
			if m.view.modeUntil != 0 || g.view.modeUntil != 0 {
				// Without the tag, the next node with a quorum sends its view, which can end the
				// last known mode.
				g.view.tag = ""
			}
		}
	})
}

// OnNoQuorum says that each node has answered without a quorum, or has failed.
func (g *Gate) OnNoQuorum() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if m := &g.lastKnownMode; !m.isFinal && m.cluster != "" {
		m.isDue, m.isFinal = true, true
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
	v, m := &g.view, &g.lastKnownMode
	until := min(g.staleUntil, g.offlineAt)
	if v.missing() && (now < g.offlineAt || g.awaitsMode(now)) {
		until = max(until, g.awaitRegistration(now))
	}
	if call.askedAt >= until || (m.isFinal && now < v.modeUntil) {
		m.isDue = m.isDue || v.missing()
		return 0
	}
	if until = min(until, call.view); now >= until {
		m.isDue = true
	} else if g.search != nil && g.offlineAt != base.Never {
		g.search.Need(until.Since(call.askedAt))
	}
	return until
}

// wouldAwaitView reports whether awaitView would make a new call wait. It changes nothing.
func (g *Gate) wouldAwaitView(now base.Instant) bool {
	if g.env.Cluster.IsUnreachable() || (g.lastKnownMode.isFinal && now < g.view.modeUntil) {
		return false
	}
	asks := g.view.missing() && (now < g.offlineAt || g.awaitsMode(now))
	return now < min(g.staleUntil, g.offlineAt) || (asks && (g.needsRegistration(now) || now < g.awaitViewUntil))
}

// awaitsMode reports whether the circuit has never had a view, while a node without a quorum is in
// reach and could tell its mode. The first calls then wait for that, even if the client is offline.
func (g *Gate) awaitsMode(now base.Instant) bool {
	return g.lastKnownMode.cluster == "" && g.view.revision == 0 && !g.env.Alone.Load() && g.env.Cluster.LacksQuorum(now)
}

// obeyLastKnownMode sets or lifts the mode of the gate's view, once the client has found no quorum.
func (g *Gate) obeyLastKnownMode(now base.Instant) {
	m := &g.lastKnownMode
	if !m.isPending || (!m.isDue && now < g.offlineAt) {
		return
	}
	m.isPending, m.isDue = false, true
	if now < m.view.modeUntil {
		g.replaceView(g.view.withModeOf(&m.view), now)
	} else if now < g.view.modeUntil {
		g.replaceView(g.view.withModeOf(&view{admit: base.AdmitAll, state: base.StateClosed, modeUntil: now}), now)
	}
}

// reviewLastKnownMode lets a view with a quorum end the last known mode, unless that is newer.
func (g *Gate) reviewLastKnownMode() {
	if m := &g.lastKnownMode; m.revision > g.view.revision && m.cluster == g.env.Cluster.ClusterID() {
		m.isPending, g.view.tag = true, ""
	} else {
		*m = lastKnownMode{}
	}
}

// withModeOf returns a view with the mode of other, and the rules of v.
func (v *view) withModeOf(other *view) view {
	return view{
		admit: other.admit, state: other.state, reason: other.reason, retryAt: other.retryAt, modeUntil: other.modeUntil,
		revision: v.revision, generation: v.generation, slow: v.slow, classes: v.classes, offline: v.offline, defaults: v.defaults,
	}
}

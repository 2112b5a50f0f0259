package admission

import "brama.example/brama.git/clients/go/internal/base"

// This file has the wait of a call for its first view, and the modes from nodes without a quorum.
//
// A *mode* is an operator's order to reject all calls of a circuit (forced_open), or to admit all.
// A client normally learns it from a *view*, the message in which a node says what to do with a
// circuit. A node has a *quorum* while it is in touch with a majority of the nodes. The client
// ignores the views of a node without a quorum, because those views can be out of date. But an old
// order is better than none, so the client remembers the mode of such a view: the *heard mode*.
//
// For example, an operator forces a circuit open for an hour, and then two of the three nodes fail.
// A process that starts now gets no valid view, and would call the dependency. The third node still
// tells the mode, so the client rejects calls for the rest of the hour.
//
// The client obeys a heard mode only if it finds no quorum: each node has answered without one or
// has failed, a call's wait for a view has run out, or the client is offline. Each view has a
// *revision*, a number that rises with each change in the cluster. So the view with the higher
// revision is newer. A newer view without a mode lifts the known mode.
//
// Terms:
//   - gate: the object that has all that this process knows about one circuit. It admits or rejects
//     the calls of that circuit.
//
// See "Modes without a quorum" in docs/internals/protocol.md.

// A heardMode is what the nodes without a quorum have said about the mode of a circuit, if that is
// newer than the gate's view.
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

// HearMode takes the view of a node without a quorum. The gate uses only its mode, and only after
// obeyHeardMode.
func (g *Gate) HearMode(message *base.CircuitView, cluster string) {
	g.update(func(now base.Instant) {
		h := &g.heard
		if h.cluster != "" && h.cluster != cluster {
			return
		}
		if h.cluster = cluster; message.Revision > max(h.revision, g.view.revision) {
			h.revision, h.view, h.isPending = message.Revision, newView(message, &g.registration, now), true
			if h.view.modeUntil != 0 || g.view.modeUntil != 0 {
				// The client sends the tag of its view with each request, and a node leaves out a
				// view whose tag is unchanged. Without the tag, the next node with a quorum sends
				// its view, which can end the heard mode.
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

// awaitView returns until when the call waits for a view, or 0. A call waits if the circuit has no
// view yet, or if the process has stood still for 3 s or more since its view came.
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

// obeyHeardMode copies the heard mode into the gate's view, once the client has found no quorum. If
// the nodes have said that there is no mode, it removes the mode of that view.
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

// reviewHeardMode runs after a view with a quorum has arrived. That view ends the heard mode,
// unless it has a lower revision.
func (g *Gate) reviewHeardMode() {
	if h := &g.heard; h.revision > g.view.revision && h.cluster == g.env.Cluster.ClusterID() {
		h.isPending, g.view.tag = true, ""
	} else {
		*h = heardMode{}
	}
}

// withModeOf returns a view that admits or rejects calls as the mode of other says. Its other
// fields, such as the policy's rules, are those of v.
func (v *view) withModeOf(other *view) view {
	return view{
		admit: other.admit, state: other.state, reason: other.reason, retryAt: other.retryAt, modeUntil: other.modeUntil,
		revision: v.revision, generation: v.generation, slow: v.slow, classes: v.classes, offline: v.offline, defaults: v.defaults,
	}
}

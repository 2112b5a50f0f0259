package admission

import (
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file has the methods through which the client's background work connects a Gate with the
// cluster. Outcomes leave through Take, and the cluster's decisions arrive through OnView.
//
// For example, five calls fail. The reporter fetches them with Take, and sends them to a node. The
// answer has a view that says "open", with the next generation. OnView stores it, OnReported ends
// the hold, and the gate now rejects calls.
//
// Terms:
//   - view: what a node of the cluster tells this client about a circuit: whether to admit calls,
//     and when to report them.
//   - stream: a connection on which a node sends each change of a circuit at once.
//   - revision: a number that rises with each change in the cluster. Of two views, the one with the
//     higher revision is newer.
//   - tag: a fingerprint of a view. The client sends it with its requests, and the node sends no
//     view if the fingerprint is still the same.
//   - generation: a number that the cluster raises when a circuit changes its state, and when an
//     adaptive circuit begins to reject nearly all calls. A call belongs to the generation in which
//     it was admitted.
//   - totals: the circuit's statistics. An outcome that is reported with generation 0 counts only
//     there, and cannot change the circuit's state.
//   - item: one entry of a report. It has the added-up outcomes of some calls of one circuit.
//   - regular report: the report of all waiting outcomes, about once a second.
//   - hold: a short wait of all new calls. It begins when the failures of this process are enough
//     to open the circuit, and ends when the cluster has answered their report.
//   - permit: the cluster's permission for one call to test the dependency of a half-open circuit.
//   - offline breaker: an ordinary breaker in this process. It decides while the cluster cannot,
//     and while the cluster has suspended this client because only its calls fail.
//   - mode: an operator's order to reject all calls of a circuit, or to admit all.
//   - gate: the object that has all that this process knows about one circuit. It admits or rejects
//     the calls of that circuit.
//   - grant: the record of an admission. It says in which state of the circuit a call was admitted,
//     and whether the call is a probe.
//   - quorum: a node has a quorum while it is in touch with a majority of the nodes. Only then are
//     its answers sure to be current.
//   - reporter: the part of the client that sends the outcomes of calls to the cluster.
//   - suspension: the cluster tells this client to reject its own calls, because they fail while
//     those of other clients succeed.

// Watched is the entry of the circuit in the request that opens a stream.
func (g *Gate) Watched() base.WantedCircuit {
	g.mu.Lock()
	defer g.mu.Unlock()
	entry := base.WantedCircuit{Name: g.name, Seen: g.seen}
	if g.streamed {
		entry.Tag = g.view.tag
	}
	return entry
}

// Take removes the outcomes for a report. every is the longest time that the node allows between
// two regular reports of this circuit.
func (g *Gate) Take(isRegular bool) (items []TakenItem, every time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := base.Now()
	g.settle(now)
	g.holdSent, g.hurried = g.holdUntil != base.Never, 0
	g.probes.onSent()
	items = g.outcomes.take(g.name, &g.report, g.current.generation, isRegular)
	if g.refresh(now); g.report.Load {
		g.load.addToItems(items, g.share, now)
	}
	return append(items, g.offlineCalls.take(g.name, now)...), g.report.Limit(base.Forever)
}

// Discard removes all outcomes, and returns their number.
func (g *Gate) Discard() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.settle(base.Now())
	count := g.outcomes.old.calls.Total()
	for index := range g.outcomes.items {
		count += g.outcomes.items[index].calls.Total()
	}
	g.outcomes = outcomes{}
	return count
}

// Age handles a report that has got no answer yet. Its items that have waited too long get
// generation 0, because old failures must not open a circuit whose dependency may have recovered.
func (g *Gate) Age(items []TakenItem) {
	g.mu.Lock()
	defer g.mu.Unlock()
	before := g.oldBefore(base.Now())
	for _, taken := range items {
		if taken.began < before && taken.PermitID == "" {
			taken.Generation = new(int64)
		}
	}
}

// OnReported says that the cluster has answered the items of the last Take. If those items had the
// failures that began a hold, the hold ends. If they had the outcome of a probe, the calls that
// wait for that probe are decided again.
func (g *Gate) OnReported() {
	g.mu.Lock()
	defer g.mu.Unlock()
	hadProbe, hadHold := g.probes.onReported(), g.holdSent
	if hadProbe {
		g.askAt = 0 // The cluster can give the permit of that probe again.
	}
	if hadHold {
		g.endHold()
	}
	if hadProbe || hadHold {
		g.changed(base.Now())
	}
}

// SetOfflineAt sets the time from which the offline breaker decides. That time is Never while a
// stream works.
func (g *Gate) SetOfflineAt(at base.Instant) {
	g.update(func(base.Instant) {
		g.offlineAt, g.streamed = at, g.streamed && at == base.Never
	})
}

// Attach connects the gate with the part of the client that fetches its views. offlineAt is the
// time from which the offline breaker decides.
func (g *Gate) Attach(search NodeSearch, offlineAt base.Instant) {
	g.update(func(base.Instant) { g.offlineAt, g.search = offlineAt, search })
}

// OnPolled says that a request has brought the current view. Calls that wait for a fresh view
// because the process has stood still for seconds can go on.
func (g *Gate) OnPolled() { g.update(func(base.Instant) { g.staleUntil = 0 }) }

// OnUnreachable lets waiting calls decide again, because no node can be reached.
func (g *Gate) OnUnreachable() { g.update(func(base.Instant) {}) }

// OnNewCluster forgets the generations and revisions of a cluster that was replaced, as by a
// restore from a backup.
func (g *Gate) OnNewCluster() {
	g.update(func(now base.Instant) {
		// The view still decides, but its generation means nothing in the new cluster.
		g.current = &grant{generation: min(g.current.generation, 0), epoch: g.current.epoch}
		g.beginEpoch(now)
		g.view.tag, g.view.revision, g.streamed = "", 0, false
		g.seen, g.unregistered, g.registerAt, g.lastSuspension = 0, false, 0, 0
		g.hasFollowed, g.heard, g.offlineCalls = false, heardMode{}, offlineCalls{}
	})
}

// OnView takes the view of a node with a quorum, unless the gate has a newer one.
func (g *Gate) OnView(message *base.CircuitView, fromStream bool) {
	g.update(func(now base.Instant) {
		if fromStream {
			g.staleUntil = 0
		}
		if message.Report != nil && (fromStream || !g.streamed) {
			g.report, g.streamed = *message.Report, fromStream
			g.reportNextSuccess = g.reportNextSuccess || g.report.NextSuccess
			g.env.Reporter.ReportWithin(g.report.Limit(base.Forever), now)
		}
		if message.Revision >= g.view.revision {
			g.replaceView(newView(message, &g.registration, now), now)
			g.reviewHeardMode()
			// While it was offline, the gate may have seen the dependency recover. It reports that
			// now. The exception is a circuit that is offline only because its requests for permits
			// get no answer. Its stream has worked all the time, so a view does not show that it is
			// online.
			if g.offlineAt != base.Never || now < g.unansweredAt {
				g.reportOfflineCalls()
			}
			g.followAfterRemoval()
			g.unregistered = g.view.missing() && (g.unregistered || message.Unregistered)
			if g.unregistered || !g.view.missing() {
				g.registerAt, g.awaitViewUntil = 0, 0
			}
			g.obey(message.Suspension, now)
		}
		g.load.follow(g.report.Load, g.view.limit, now)
		if message.Error != nil {
			g.registerAt, g.awaitViewUntil = now.Add(registerPause), 0
		}
	})
}

// replaceView stores v. If v has another generation or a mode, it also ends the hold, the
// suspension and the offline breaker. A new generation resets the gate's other state too.
func (g *Gate) replaceView(v view, now base.Instant) {
	isNew := v.generation != g.current.generation
	if isNew || v.modeUntil != 0 {
		g.endHold()
		g.breaker, g.suspended, g.askAt, g.unansweredAt = nil, false, 0, base.Never
	}
	if isNew {
		g.current, g.outcomes.period = &grant{generation: v.generation, epoch: g.current.epoch}, item{}
		g.recent, g.probes = window{}, &probes{}
		if v.admit == base.AdmitAll {
			g.own = ownBreaker{}
		} else if v.admit == base.AdmitNone {
			g.advice = advice{}
		}
	}
	if v.admit == base.AdmitAsk && (isNew || g.view.admit != base.AdmitAsk) {
		g.askAt = now.Add(base.Jitter(g.env.Cluster.CrowdDelay(), 0, 1))
	}
	if isNew || v.modeUntil != 0 || v.admit != g.view.admit || v.rejection.Down != g.view.rejection.Down {
		g.backoff = backoff{}
	}
	g.renewTerms(isNew, v.rejection.Down)
	if g.view = v; !v.missing() {
		g.seen = v.revision
	}
	if g.permit != nil && g.permit.generation != v.generation {
		g.returnPermit()
	}
}

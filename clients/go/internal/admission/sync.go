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
//   - generation: a number that the cluster raises when a circuit changes its state, and when an
//     adaptive circuit begins to reject nearly all calls. A call belongs to the generation in which
//     it was admitted.
//   - item: one entry of a report. It has the added-up outcomes of some calls of one circuit.
//   - hold: a short wait of all new calls. It begins when the failures of this process are enough
//     to open the circuit, and ends when the cluster has answered their report.
//   - permit: the cluster's permission for one call to test the dependency of a half-open circuit.
//   - offline breaker: an ordinary breaker in this process. It decides while the cluster cannot,
//     and while the cluster has suspended this client because only its calls fail.
//   - mode: an operator's order to reject all calls of a circuit, or to admit all.
//   - gate: the object that has all that this process knows about one circuit. It admits or rejects
//     the calls of that circuit.

// Watched is the entry of the circuit in the request that opens a stream. Seen is the revision at
// which the circuit last existed, by which the node tells whether it was removed on purpose since.
// The *tag* is a fingerprint of the view. The node sends no view while that fingerprint is the
// same.
func (g *Gate) Watched() base.WantedCircuit {
	g.mu.Lock()
	defer g.mu.Unlock()
	entry := base.WantedCircuit{Name: g.name, Seen: g.seen}
	if g.streamed {
		entry.Tag = g.view.tag
	}
	return entry
}

// Take removes the outcomes for a report. isRegular says that this is the *regular report* of all
// waiting outcomes, about once a second. every is the longest time that the node allows between two
// regular reports of this circuit.
func (g *Gate) Take(isRegular bool) (items []TakenItem, every time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := base.Now()
	// Most successes and rejections only raise a counter. settle moves those counts into items.
	g.settle(now)
	// Note what this report carries, for OnReported: the failures that began a hold, and the
	// outcomes of *probes*, the calls that test the dependency. Clearing hurried lets the next
	// important outcome ask for a report again.
	g.holdSent, g.hurried = g.holdUntil != base.Never, 0
	g.probes.onSent()
	items = g.outcomes.take(g.name, &g.report, g.current.generation, isRegular)
	if g.refresh(now); g.report.Load {
		// For an adaptive circuit, the node also wants to know how many calls run, and for how
		// long.
		g.load.addToItems(items, g.share, now)
	}
	// One more item can tell what the client has seen of the dependency while it was offline.
	return append(items, g.offlineCalls.take(g.name, now)...), g.report.Limit(base.Forever)
}

// Discard removes all outcomes, and returns their number.
func (g *Gate) Discard() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.settle(base.Now())
	// old has the outcomes that may no longer change the circuit's state.
	count := g.outcomes.old.calls.Total()
	for index := range g.outcomes.items {
		count += g.outcomes.items[index].calls.Total()
	}
	g.outcomes = outcomes{}
	return count
}

// Age handles a report that has got no answer yet. Its items that have waited too long get
// generation 0, because old failures must not open a circuit whose dependency may have recovered.
// With generation 0, an outcome counts only in the circuit's statistics.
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
		// g.current is the *grant*, the record that each admitted call keeps. Its *epoch* is a
		// counter of this gate. beginEpoch raises it, so that no call so far can change the
		// circuit's state.
		g.current = &grant{generation: min(g.current.generation, 0), epoch: g.current.epoch}
		g.beginEpoch(now)
		// Also forget all that the old cluster has said about registrations, suspensions and modes.
		g.view.tag, g.view.revision, g.streamed = "", 0, false
		g.seen, g.unregistered, g.registerAt, g.lastSuspension = 0, false, 0, 0
		g.hasFollowed, g.heard, g.offlineCalls = false, heardMode{}, offlineCalls{}
	})
}

// OnView takes a view, unless the gate has a newer one. The view must come from a node with a
// *quorum*: one that is in touch with a majority of the nodes, so that its answers are current.
func (g *Gate) OnView(message *base.CircuitView, fromStream bool) {
	g.update(func(now base.Instant) {
		// staleUntil makes calls wait for a fresh view after the process has stood still for
		// seconds.
		if fromStream {
			g.staleUntil = 0
		}
		// Report says which outcomes the node wants, and how often. While a stream sends these
		// instructions, those from other answers are ignored.
		if message.Report != nil && (fromStream || !g.streamed) {
			g.report, g.streamed = *message.Report, fromStream
			g.reportNextSuccess = g.reportNextSuccess || g.report.NextSuccess
			g.env.Reporter.ReportWithin(g.report.Limit(base.Forever), now)
		}
		if message.Revision >= g.view.revision {
			g.replaceView(newView(message, &g.registration, now), now)
			// A node without a quorum may have told a mode. This view replaces that mode, unless it
			// is older.
			g.reviewHeardMode()
			// While it was offline, the gate may have seen the dependency recover. It reports that
			// now. The exception is a circuit that is offline only because its requests for permits
			// get no answer. Its stream has worked all the time, so a view does not show that it is
			// online.
			if g.offlineAt != base.Never || now < g.unansweredAt {
				g.reportOfflineCalls()
			}
			// If a removed circuit exists again, the client may have to send its declared policy
			// again.
			g.followAfterRemoval()
			// A *missing* circuit is one that the cluster does not have. Calls register it, unless
			// somebody has *unregistered* it on purpose. registerAt delays the next registration,
			// and calls wait for its answer until awaitViewUntil.
			g.unregistered = g.view.missing() && (g.unregistered || message.Unregistered)
			if g.unregistered || !g.view.missing() {
				g.registerAt, g.awaitViewUntil = 0, 0
			}
			// A *suspension* tells a client to reject its own calls, because they fail while those
			// of other clients succeed. obey opens the offline breaker if this client is meant.
			g.obey(message.Suspension, now)
		}
		// An adaptive circuit counts its running calls, and the view can limit their number.
		g.load.follow(g.report.Load, g.view.limit, now)
		// The cluster has refused to register the circuit.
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
		// askAt delays the next request for a permit. At unansweredAt, the circuit would go offline
		// because such requests get no answer.
		g.breaker, g.suspended, g.askAt, g.unansweredAt = nil, false, 0, base.Never
	}
	if isNew {
		// period and recent have the calls for the failure rate, which begins anew in each
		// generation.
		g.current, g.outcomes.period = &grant{generation: v.generation, epoch: g.current.epoch}, item{}
		g.recent, g.probes = window{}, &probes{}
		// own models the breaker that this process would have alone, and closes with the circuit.
		// advice is a time to retry that grows after an open period, and begins anew with each.
		if v.admit == base.AdmitAll {
			g.own = ownBreaker{}
		} else if v.admit == base.AdmitNone {
			g.advice = advice{}
		}
	}
	// The circuit has become half-open. In a large fleet, each client waits for a random time, so
	// that not all ask for a permit at once.
	if v.admit == base.AdmitAsk && (isNew || g.view.admit != base.AdmitAsk) {
		g.askAt = now.Add(base.Jitter(g.env.Cluster.CrowdDelay(), 0, 1))
	}
	// backoff is the pause of a queue's consumer after a rejection. It ends when the decision
	// changes. Down says that an adaptive circuit rejects nearly all calls.
	if isNew || v.modeUntil != 0 || v.admit != g.view.admit || v.rejection.Down != g.view.rejection.Down {
		g.backoff = backoff{}
	}
	// A call inside another call of the circuit can pass as a part of that outer call. renewTerms
	// ends that for outer calls of an earlier generation, and sets how many inner calls may fail.
	g.renewTerms(isNew, v.rejection.Down)
	if g.view = v; !v.missing() {
		g.seen = v.revision
	}
	// No call has taken this permit, and it is out of date now.
	if g.permit != nil && g.permit.generation != v.generation {
		g.returnPermit()
	}
}

package brama

import "time"

// watched is the entry of the circuit in a Watch.
func (g *gate) watched() wantedCircuit {
	g.mu.Lock()
	defer g.mu.Unlock()
	entry := wantedCircuit{Name: g.name, Seen: g.seen}
	if g.streamed {
		entry.Tag = g.view.tag
	}
	return entry
}

// take removes the outcomes for a report. It also returns the longest interval of regular reports.
func (g *gate) take(isRegular bool) (items []takenItem, every time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := clock()
	g.settle(now)
	g.holdSent, g.hurried = g.holdUntil != never, 0
	g.probes.onSent()
	items = g.outcomes.take(g.name, &g.report, g.current.generation, isRegular)
	if g.refresh(now); g.report.Load {
		g.load.addToItems(items, g.share, now)
	}
	return append(items, g.offlineCalls.take(g.name, now)...), g.report.limit(forever)
}

// discard removes all outcomes, and returns their number.
func (g *gate) discard() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.settle(clock())
	count := g.outcomes.old.calls.total()
	for index := range g.outcomes.items {
		count += g.outcomes.items[index].calls.total()
	}
	g.outcomes = outcomes{}
	return count
}

// age gives generation 0 to the items of a batch that have become old.
func (g *gate) age(items []takenItem) {
	g.mu.Lock()
	defer g.mu.Unlock()
	before := g.oldBefore(clock())
	for _, taken := range items {
		if taken.began < before && taken.PermitID == "" {
			taken.Generation = new(int64)
		}
	}
}

// onReported follows the answer to the items of the last take.
func (g *gate) onReported() {
	g.mu.Lock()
	defer g.mu.Unlock()
	hadProbe, hadHold := g.probes.onReported(), g.holdSent
	if hadProbe {
		g.askAt = 0 // The place of that probe is free.
	}
	if hadHold {
		g.endHold()
	}
	if hadProbe || hadHold {
		g.changed(clock())
	}
}

func (g *gate) setOfflineAt(at instant) {
	g.update(func(instant) {
		g.offlineAt, g.streamed = at, g.streamed && at == never
	})
}

// attach gives the gate to a watcher, which goes offline at that time.
func (g *gate) attach(search viewSearch, offlineAt instant) {
	g.update(func(instant) { g.offlineAt, g.search = offlineAt, search })
}

// onPolled follows a poll that has brought the current view, also after a pause of the process.
func (g *gate) onPolled() { g.update(func(instant) { g.staleUntil = 0 }) }

// onUnreachable lets waiting calls decide again, because no node can be reached.
func (g *gate) onUnreachable() { g.update(func(instant) {}) }

func (g *gate) onNewCluster() {
	g.update(func(now instant) {
		// The view still decides, but its generation means nothing in the new cluster.
		g.current = &grant{generation: min(g.current.generation, 0), epoch: g.current.epoch}
		g.beginEpoch(now)
		g.view.tag, g.view.revision, g.streamed = "", 0, false
		g.seen, g.unregistered, g.registerAt, g.lastSuspension = 0, false, 0, 0
		g.hasFollowed, g.heard, g.offlineCalls = false, heardMode{}, offlineCalls{}
	})
}

func (g *gate) onView(message *circuitView, fromStream bool) {
	g.update(func(now instant) {
		if fromStream {
			g.staleUntil = 0
		}
		if message.Report != nil && (fromStream || !g.streamed) {
			g.report, g.streamed = *message.Report, fromStream
			g.reportNextSuccess = g.reportNextSuccess || g.report.NextSuccess
			g.env.Reporter.ReportWithin(g.report.limit(forever), now)
		}
		if message.Revision >= g.view.revision {
			g.replaceView(newView(message, &g.registration, now), now)
			g.reviewHeardMode()
			// A stream that has never ended does not show that permits get answers again.
			if g.offlineAt != never || now < g.unansweredAt {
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
			g.registerAt, g.awaitViewUntil = now.add(registerPause), 0
		}
	})
}

func (g *gate) replaceView(v view, now instant) {
	isNew := v.generation != g.current.generation
	if isNew || v.modeUntil != 0 {
		g.endHold()
		g.breaker, g.suspended, g.askAt, g.unansweredAt = nil, false, 0, never
	}
	if isNew {
		g.current, g.outcomes.period = &grant{generation: v.generation, epoch: g.current.epoch}, item{}
		g.recent, g.probes = window{}, &probes{}
		if v.admit == admitAll {
			g.own = ownBreaker{}
		} else if v.admit == admitNone {
			g.advice = advice{}
		}
	}
	if v.admit == admitAsk && (isNew || g.view.admit != admitAsk) {
		g.askAt = now.add(jitter(g.env.Cluster.CrowdDelay(), 0, 1))
	}
	g.renewTerms(isNew, v.rejection.Down)
	if g.view = v; !v.missing() {
		g.seen = v.revision
	}
	if g.permit != nil && g.permit.generation != v.generation {
		g.returnPermit()
	}
}

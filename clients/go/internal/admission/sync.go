package admission

import (
	"slices"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file has the methods through which the background work connects a Gate with the cluster.
// Outcomes leave through Take, and decisions arrive through OnView. See "Gates and views" and
// "Sessions and streams" in docs/internals/protocol.md.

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

// Take removes the outcomes for a report. every is the longest time until the next regular one.
func (g *Gate) Take(isRegular bool) (items []TakenItem, every time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := base.Now()
	g.settle(now)
	// OnReported must know that this report carries the hold's failures and the ended probes.
	g.holdSent, g.requestedFlushes = g.holdUntil != base.Never, 0
	g.probes.onSent()
	items = g.buffer.take(g.name, &g.report, g.current.generation, isRegular)
	if g.refresh(now); g.report.Load {
		g.load.addToItems(items, g.share, now)
	}
	if isRegular {
		if calls := g.unanswered.Take(now); calls != nil {
			items = append(items, TakenItem{&base.ReportItem{Name: g.name, Generation: new(int64), Unanswered: calls}, now})
		} else if len(items) == 0 {
			g.deactivateIfIdle()
		}
	}
	return items, g.report.Limit(base.Forever)
}

// activate includes the gate in regular reports. It must accompany each call and each outcome.
func (g *Gate) activate() {
	if !g.isActive.Load() && !g.env.Alone.Load() {
		g.isActive.Store(true)
		g.refreshShare()
		g.env.Reporter.SetActive(g, true)
		g.env.Reporter.ReportWithin(g.report.Limit(base.Forever), base.Now())
	}
}

// activateWithoutLock is activate for the fast paths of Admit. It follows the count of the call.
func (g *Gate) activateWithoutLock() {
	if !g.isActive.Load() && !g.env.Alone.Load() {
		g.mu.Lock()
		g.activate()
		g.mu.Unlock()
	}
}

// deactivateIfIdle spares regular reports a healthy circuit without calls. Any other gate needs the
// refresh of Take, because time alone can change its state.
func (g *Gate) deactivateIfIdle() {
	// Admit counts its call before it reads the flag. So it sees this store, or we see its call.
	g.isActive.Store(false)
	isIdle := g.steady && g.breaker == nil && g.view.modeUntil == 0 && g.unanswered.IsIdle()
	if (isIdle || g.IsForgotten()) && g.rejections.Load() == 0 {
		g.env.Reporter.SetActive(g, false)
	} else {
		g.isActive.Store(true)
	}
}

// Discard removes all outcomes, and returns their number.
func (g *Gate) Discard() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.settle(base.Now())
	count := g.buffer.old.totals().Total()
	for index := range g.buffer.items {
		count += g.buffer.items[index].totals().Total()
	}
	g.buffer = reportBuffer{}
	return count
}

// Age gives generation 0 to the unanswered items that have waited too long, because old failures
// must not open a circuit whose dependency may have recovered.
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

// OnReported says that the cluster has answered the items of the last Take.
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

// SetOfflineAt sets the time from which the offline breaker decides: Never while a stream works.
func (g *Gate) SetOfflineAt(at base.Instant) {
	g.update(func(base.Instant) {
		g.offlineAt, g.streamed = at, g.streamed && at == base.Never
	})
}

// Attach connects the gate with the part of the client that fetches its views.
func (g *Gate) Attach(search NodeSearch, offlineAt base.Instant) {
	g.update(func(base.Instant) { g.offlineAt, g.search = offlineAt, search })
}

// Forget gives the gate up, unless a call waits for it or needs its state. The gate still counts
// and reports the calls that end later.
func (g *Gate) Forget() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	isIdle := g.waiters.Load() == 0 && !g.acquiring && g.permit == nil && g.load.running(base.Now()) == 0 &&
		!slices.ContainsFunc(g.probes.pending, func(probe ownProbe) bool { return probe.isRunning() })
	g.forgotten.Store(isIdle)
	return isIdle
}

// IsForgotten needs no lock.
func (g *Gate) IsForgotten() bool { return g.forgotten.Load() }

// OnPolled says that a request has brought the current view, which ends the wait after a pause.
func (g *Gate) OnPolled() { g.update(func(base.Instant) { g.staleUntil = 0 }) }

// OnUnreachable lets waiting calls decide again, because no node can be reached.
func (g *Gate) OnUnreachable() { g.update(func(base.Instant) {}) }

// OnNewCluster forgets the generations and revisions of a cluster that was replaced.
func (g *Gate) OnNewCluster() {
	g.update(func(now base.Instant) {
		// The view still decides, but its generation means nothing in the new cluster.
		g.current = &grant{generation: min(g.current.generation, 0), epoch: g.current.epoch}
		g.beginEpoch(now)
		g.view.tag, g.view.revision, g.streamed = "", 0, false
		g.seen, g.unregistered, g.registerAt, g.lastSuspension = 0, false, 0, 0
		g.hasFollowed, g.lastKnownMode = false, lastKnownMode{}
	})
}

// OnView takes the view of a node with a quorum, unless the gate has a newer one.
func (g *Gate) OnView(message *base.CircuitView, fromStream bool) {
	g.update(func(now base.Instant) {
		if fromStream {
			g.staleUntil = 0
		}
		// While a stream sends the rules for reports, those from other answers are ignored.
		if message.Report != nil && (fromStream || !g.streamed) {
			g.report, g.streamed = *message.Report, fromStream
			g.reportNextSuccess = g.reportNextSuccess || g.report.NextSuccess
			g.env.Reporter.ReportWithin(g.report.Limit(base.Forever), now)
		}
		if message.Revision >= g.view.revision {
			g.replaceView(newView(message, &g.registration, now), now)
			g.reviewLastKnownMode()
			g.followAfterRemoval()
			g.unregistered = g.view.missing() && (g.unregistered || message.Unregistered)
			if g.unregistered || !g.view.missing() {
				g.registerAt, g.awaitViewUntil = 0, 0
			}
			g.obey(message.Suspension, now)
		}
		g.load.follow(g.report.Load, g.view.limit, now)
		// The cluster has refused to register the circuit.
		if message.Error != nil {
			g.registerAt, g.awaitViewUntil = now.Add(registerPause), 0
		}
	})
}

// replaceView stores v. Another generation or a mode ends all that the gate has decided by itself.
func (g *Gate) replaceView(v view, now base.Instant) {
	isNew := v.generation != g.current.generation
	if isNew || v.modeUntil != 0 {
		g.endHold()
		g.breaker, g.suspended, g.askAt, g.unansweredAt = nil, false, 0, base.Never
	}
	if isNew {
		// Failure rates begin anew in each generation.
		g.current, g.buffer.period = &grant{generation: v.generation, epoch: g.current.epoch}, item{}
		g.recent, g.probes = window{}, &probes{}
		if v.admit == base.AdmitAll {
			g.shadow = shadowBreaker{}
		} else if v.admit == base.AdmitNone {
			g.retryDelay = retryDelay{}
		}
	}
	// The clients of a large fleet must not all ask for a permit at once.
	if v.admit == base.AdmitAsk && (isNew || g.view.admit != base.AdmitAsk) {
		g.askAt = now.Add(base.Jitter(g.env.Cluster.BusyNodeDelay(), 0, 1))
	}
	if isNew || v.modeUntil != 0 || v.admit != g.view.admit || v.rejection.Down != g.view.rejection.Down {
		g.backoff = backoff{}
	}
	g.nesting.generation.Store(v.generation)
	g.nesting.isDown.Store(v.rejection.Down)
	if g.view = v; !v.missing() {
		g.seen = v.revision
	}
	// No call has taken this permit, and it is out of date now.
	if g.permit != nil && g.permit.generation != v.generation {
		g.returnPermit()
	}
}

package brama

import "math"

// A offlineCalls is what a circuit has seen of its dependency while it was offline. The cluster can
// count it as a probe. All methods of this file need the gate's lock.
type offlineCalls struct {
	// When the last successful probe began, and when the last failure ended. 0: there was none.
	probeAt, failureAt instant
	// The successes from the first such probe on, or since a later failure.
	successes int32
	// The generation of the view that has made its report due, or 0.
	generation int64
}

func (r *offlineCalls) isEmpty() bool { return r.probeAt == 0 && r.failureAt == 0 }

// noteOfflineCall follows the end of a call, before the breaker learns of it.
func (g *gate) noteOfflineCall(t *ticket, o *outcome) {
	isProbe := o.kind == succeeded && !o.wasSlow && g.breaker.owns(t.grant) && !g.isOldProbe(t.grant)
	if r := &g.offlineCalls; o.kind == succeeded && !o.wasSlow && r.probeAt != 0 && r.generation == 0 && r.successes < math.MaxInt32 {
		r.successes++
	}
	if g.env.Cluster.IsAlone() || !(isProbe || (o.kind == failed && !g.view.ignores(o.class))) {
		return
	}
	now := clock()
	isOffline := (now >= min(g.offlineAt, g.unansweredAt) || g.view.missing()) && !g.suspended && now >= g.view.modeUntil
	if isProbe && isOffline {
		g.offlineCalls.probeAt, g.offlineCalls.successes = t.admittedAt, max(g.offlineCalls.successes, 1)
	} else if !isProbe && (isOffline || !g.offlineCalls.isEmpty()) {
		g.offlineCalls.failureAt, g.offlineCalls.successes = now, 0
	}
}

// reportOfflineCalls follows each answer after which the cluster decides again.
func (g *gate) reportOfflineCalls() {
	if v := &g.view; g.offlineCalls.isEmpty() || v.modeUntil != 0 || (v.admit != admitNone && v.admit != admitAsk) {
		g.offlineCalls = offlineCalls{}
	} else if g.offlineCalls.generation == 0 {
		g.offlineCalls.generation = v.generation
		g.hurry(urgent)
	}
}

// take returns the item if it is due, and does so once.
func (r *offlineCalls) take(circuit name, now instant) []takenItem {
	if r.generation == 0 {
		return nil
	}
	age := func(at instant) *int64 {
		if at == 0 {
			return nil
		}
		ms := now.since(at).Milliseconds()
		return &ms
	}
	generation, ages := r.generation, offlineAges{age(r.probeAt), age(r.failureAt), r.successes}
	*r = offlineCalls{}
	return []takenItem{{&reportItem{Name: circuit, Generation: &generation, Offline: &ages}, now}}
}

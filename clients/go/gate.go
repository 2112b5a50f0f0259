package brama

import (
	"sync"
	"sync/atomic"
)

// A gate decides about the calls of one circuit in one process: "Decide" in
// docs/internals/protocol.md. admit.go has the waits of the calls, gate_count.go their ends, and
// gate_sync.go what concerns the cluster.
//
// The first methods of each file take the lock. The others need it held.
type gate struct {
	env  *environment
	name name
	// Set while calls need neither a decision nor timing. Then admission takes no lock.
	fast atomic.Pointer[grant]
	// While the cluster rejects all calls, each gets the error in fastRejection without the lock,
	// until the instant fastRejectionUntil. Later ones count for own or advice. That instant is 0 in
	// all other states.
	fastRejection      atomic.Value
	fastRejectionUntil atomic.Int64
	// The rejected calls that are in no item yet.
	rejections atomic.Uint64
	// The last pause of the process that the fast paths have taken into account.
	lastPause  atomic.Pointer[pause]
	goroutines markedGoroutines
	terms      atomic.Pointer[sharingTerms]

	mu sync.Mutex
	// The calls that have succeeded in this process. Reading it needs no lock.
	allSuccesses atomic.Uint64
	// The grant of ordinary calls.
	current *grant
	// Set to current while calls need no decision, and successes only need counting.
	quiet *grant
	// The successes of the quiet grant that are in no item yet, and the time of the first.
	successes      uint64
	successesSince instant
	// How many of them can wait, and the probability that one is picked.
	room  uint64
	share float64
	// Whether calls need no decision, and the fast path of their ends after a failure.
	steady bool
	streak streak

	view      view
	report    reporting
	streamed  bool    // A stream has sent report, and still runs.
	offlineAt instant // never while there is a stream.
	// After a pause of the process, calls wait for a new stream until this time.
	staleUntil   instant
	settledPause *pause
	breaker      *offlineBreaker
	own          ownBreaker
	outcomes     outcomes
	hurried      urgency // What the reporter was told since it took the outcomes.
	timed        timedCalls
	load         load
	backlog      backlog
	advice       advice
	runs         []run
	// With report.Rates: the calls of this generation, and when their rate causes the next report.
	recent       window
	rateReportAt instant
	// Outcomes from before this time must not open the circuit.
	recoveredAt       instant
	reportNextSuccess bool

	search       viewSearch // nil without a watcher.
	heard        heardMode
	offlineCalls offlineCalls

	holdUntil  instant // never without a hold.
	holdReason string
	holdSent   bool

	suspended      bool
	lastSuspension uint64

	acquiring bool
	answers   uint64 // The requests for a permit that have ended.
	permit    *grant // Granted, and not yet taken by a call.
	askAt     instant
	// When this circuit alone goes offline, because those requests get no answer. Otherwise never.
	unansweredAt instant
	// The probes with a permit of the current generation.
	probes *probes
	// The rounds of probes that were cancelled after a rejection, but not clearly because of it.
	lateRounds int

	registration   registration
	seen           uint64
	unregistered   bool
	registerAt     instant
	awaitViewUntil instant
	// The cluster has answered a registration that follows the deployment. Only the first one counts.
	hasFollowed bool
	// The last view of the cluster was that of a missing circuit.
	wasMissing bool
	// The kinds of the notes about the policy that the log has.
	noted []string

	changes  broadcast
	state    circuitState
	onChange stateListener
	// The last rejection, and the error that its caller has got.
	rejection      gateRejection
	rejectionError error
	// A call was rejected since the circuit last admitted all.
	rejecting bool
	logged    loggedCircuit
}

// A stateListener follows each change of a gate's state. It runs with the lock of that gate held.
type stateListener func(from, to circuitState, reason string)

// newGate returns a closed gate without a view. It goes offline after Settings.UnreachableAfter,
// unless SetOfflineAt says otherwise.
func newGate(env *environment, circuit name, declared registration, onChange stateListener) *gate {
	g := &gate{
		env: env, name: circuit, registration: declared, onChange: onChange, logged: loggedCircuit{name: circuit},
		current: &grant{generation: noGeneration}, view: newView(&circuitView{}, &declared, 0),
		probes: &probes{}, holdUntil: never, unansweredAt: never,
		state: stateClosed, settledPause: env.Stalls.latestPause(),
	}
	if !env.Cluster.IsAlone() {
		g.offlineAt = clock().add(env.Settings.UnreachableAfter)
	}
	g.terms.Store(&sharingTerms{gate: g})
	return g
}

// Name identifies the circuit. It needs no lock.
func (g *gate) Name() name { return g.name }

// reportsLoad reports whether the view has report.load, as that of an adaptive circuit does. It
// needs no lock.
func (g *gate) reportsLoad() bool { return g.load.isCounted() }

func (g *gate) currentState() circuitState {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.refresh(clock())
	return g.state
}

// refresh derives from the other fields and the time: the breaker, the state and the fast paths.
func (g *gate) refresh(now instant) {
	g.refreshBreaker(now)
	v, b := &g.view, g.breaker
	state, reason := v.state, v.reason
	admitsAll := v.admit == admitAll && g.holdUntil == never && now >= v.rampUntil && v.shedding == nil
	steady := admitsAll && g.offlineAt == never && now >= g.staleUntil
	if b != nil {
		switch g.localChoice() {
		case unreachableLocal:
			state, reason = b.state, b.reason
		case unreachableAllow:
			state = stateClosed
		case unreachableReject:
			state = stateOpen
		}
		admitsAll = state == stateClosed
		steady = admitsAll && now >= g.offlineAt && !g.awaitsMode(now)
	}
	if g.rejecting && admitsAll {
		g.rejecting = false
		g.env.RejectionLog.note(&g.logged, nil, now)
	} else if g.rejecting {
		g.awaitRampEnd(now)
	}

	var fast *grant
	if steady && v.slow == 0 {
		fast = g.current
	}
	if g.fast.Load() != fast {
		g.fast.Store(fast)
	}
	if g.fastRejectionUntil.Load() != 0 {
		g.fastRejectionUntil.Store(0) // The next call sets it again.
	}
	// The fast paths change first, because a listener can make a call at once and without the lock.
	// Without a view, the state is not known yet, unless the breaker has opened meanwhile.
	if state != g.state && (!v.missing() || v.modeUntil != 0 || g.decidesWithoutView(now) || b.state != stateClosed) {
		g.onChange(g.state, state, reason)
		if g.state = state; state != stateHalfOpen {
			g.advice = advice{}
		}
		if state == stateClosed {
			g.lateRounds = 0
		}
	}
	if g.lastPause.Load() != g.settledPause {
		g.lastPause.Store(g.settledPause)
	}
	g.quiet, g.steady, g.streak.grant = nil, steady, nil
	if steady && len(g.runs) == 0 && !g.reportNextSuccess && (b == nil || v.offline.rate == 0) && !g.isFailing(now) {
		g.quiet = g.current
	}
	g.share = 0
	if g.report.Share != nil {
		g.share = min(*g.report.Share, g.env.Cluster.MaxShare())
	}
	// The call that makes a report due is not quiet. Afterwards the report is due already.
	g.room = maxCount / 4
	if limit, calls := g.report.EveryCalls, g.outcomes.period.calls.calls(); limit > calls {
		g.room = limit - calls - 1
	}
}

func (g *gate) decidesWithoutView(now instant) bool {
	return now >= g.offlineAt || g.unregistered || now < g.registerAt || g.env.Cluster.IsUnreachable() ||
		(g.awaitViewUntil != 0 && now >= g.awaitViewUntil)
}

// changed lets waiting calls decide again.
func (g *gate) changed(now instant) {
	g.refresh(now)
	g.changes.send()
}

// update runs change with the lock held and the outcomes settled. Then calls decide again.
func (g *gate) update(change func(now instant)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := clock()
	g.settle(now)
	change(now)
	g.changed(now)
}

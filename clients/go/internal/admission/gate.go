// Package admission decides about the calls of one circuit, and counts them.
//
// The rules of a circuit run in the cluster, but a call must not wait for a request to it. So each
// process has a Gate for each circuit, which decides from memory. A call passes Gate.Admit before
// its work, and Gate.End after it. In the background, the client gives the gate the cluster's
// decisions, and takes its outcomes for reports.
//
// The package knows no socket, and starts no goroutine. A Gate reaches the cluster and the work in
// the background only through the interfaces of its Environment.
package admission

import (
	"sync"
	"sync/atomic"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file has the state of a gate, and keeps its cached decisions current.
//
// A gate normally obeys the circuit's view. For example, while the view says to admit all calls,
// Admit reads one atomic pointer and returns. When the cluster opens the circuit, a new view
// arrives, refresh clears that pointer, and calls are rejected. If the cluster is lost for 3 s (by
// default), the gate's offline breaker decides instead.
//
// Terms:
//   - view: what a node of the cluster tells this client about a circuit: whether to admit calls,
//     and when to report them.
//   - stream: a connection on which a node sends each new view at once.
//   - generation: a number that the cluster raises when a circuit changes its state or stops the
//     fleet. A call belongs to the generation that has admitted it.
//   - grant: the terms under which a call was admitted: its generation, and its permit if it is a
//     probe.
//   - probe: a real call that tests whether the dependency is back, while the circuit is half-open.
//   - permit: the cluster's permission for one probe.
//   - hold: calls wait for the cluster's answer, because this process has just reported failures
//     that can open the circuit.
//   - offline breaker: the breaker in this process that decides while the cluster cannot, or during
//     a suspension.
//   - suspension: the cluster tells this client to reject its own calls, because they fail while
//     those of other clients succeed.
//   - item: the part of a report that has outcomes of one circuit and one generation.
//   - sampled call: one of a random share of calls that is reported at once. In a large fleet, only
//     these count for failures in a row.
//   - pause: the process has stood still for 3 s or more. The client then distrusts its views and
//     its running calls.
//   - own breaker: a model of the breaker that this process would have without Brama. It only says
//     when that breaker would probe.

// A Gate is all that one process knows about one circuit. decide.go admits its calls, recorder.go
// counts their ends, and sync.go has what concerns the cluster.
//
// The exported methods and update take the lock if they need it. The others need it held, unless
// their comments say otherwise.
type Gate struct {
	env  *Environment
	name base.Name
	// fast is set while calls need neither a decision nor timing. Then admission takes no lock.
	fast atomic.Pointer[grant]
	// While the cluster rejects all calls, each gets the error in fastRejection without the lock,
	// until the instant fastRejectionUntil. Later calls take the lock, because they must update the
	// own breaker or the time to retry. That instant is 0 in all other states.
	fastRejection      atomic.Value
	fastRejectionUntil atomic.Int64
	// The rejected calls that are in no item yet.
	rejections atomic.Uint64
	// The last pause of the process that the fast paths have taken into account.
	lastPause atomic.Pointer[base.Pause]
	// These two let a nested call of the same circuit pass with its outer call: see inner_calls.go.
	goroutines markedGoroutines
	terms      atomic.Pointer[sharingTerms]

	mu sync.Mutex
	// The calls that have succeeded in this process. Reading it needs no lock.
	allSuccesses atomic.Uint64
	// The grant that all calls of this generation get, except probes.
	current *grant
	// quiet equals current while calls need no decision and successes only need counting. Otherwise
	// it is nil.
	quiet *grant
	// The successes of the quiet grant that are in no item yet, and the time of the first.
	successes      uint64
	successesSince base.Instant
	// room is how many successes may be counted in that way. share is the probability that a
	// success is sampled.
	room  uint64
	share float64
	// steady says that calls need no decision. streak is the fast path of their ends after a
	// failure.
	steady bool
	streak streak

	view      view
	report    base.Reporting
	streamed  bool         // A stream has sent report, and still runs.
	offlineAt base.Instant // Never while there is a stream.
	// After a pause of the process, the view can be out of date. So calls wait for a new stream
	// until this time.
	staleUntil   base.Instant
	settledPause *base.Pause
	breaker      *offlineBreaker
	own          ownBreaker
	outcomes     outcomes
	hurried      Urgency // What the reporter was told since it took the outcomes.
	timed        timedCalls
	load         load
	backlog      backlog
	advice       advice
	backoff      backoff // After a rejection by the view. The breaker has its own.
	runs         []run
	// With report.Rates: the calls of this generation, and when their rate causes the next report.
	recent       window
	rateReportAt base.Instant
	// Outcomes from before this time must not open the circuit.
	recoveredAt       base.Instant
	reportNextSuccess bool

	// What the gate needs while no node with a quorum answers: see heard_mode.go and
	// offline_calls.go.
	search       NodeSearch // nil without a watcher.
	heard        heardMode
	offlineCalls offlineCalls

	// The hold: when it is overdue, its last failure, and whether its report is on the way.
	holdUntil  base.Instant // Never without a hold.
	holdReason string
	holdSent   bool

	// Whether the cluster has suspended this client, and the revision of the last suspension.
	suspended      bool
	lastSuspension uint64

	// The requests for permits: see permits.go. One runs while acquiring, and none begins before
	// askAt.
	acquiring bool
	answers   uint64 // The requests for a permit that have ended.
	permit    *grant // Granted, and not yet taken by a call.
	askAt     base.Instant
	// When this circuit alone goes offline, because those requests get no answer, or Never.
	unansweredAt base.Instant
	// The probes with a permit of the current generation.
	probes *probes
	// How often probes were cancelled after the rejection of a parallel call, but not clearly
	// because of it: see siblings.go.
	lateRounds int

	// How the circuit is created in the cluster: see registration.go.
	registration   Registration
	seen           uint64
	unregistered   bool
	registerAt     base.Instant
	awaitViewUntil base.Instant
	// The cluster has answered a registration that replaces the circuit's policy with the declared
	// one. Later registrations do not ask for that again.
	hasFollowed bool
	// The last view of the cluster was that of a missing circuit.
	wasMissing bool
	// The kinds of the notes about the policy that the log has.
	noted []string

	changes  base.Broadcast
	state    base.State
	onChange StateListener
	// The last rejection, and the error that its caller has got.
	rejection      Rejection
	rejectionError error
	// A call was rejected since the circuit last admitted all.
	rejecting bool
	logged    loggedCircuit
}

// A StateListener follows each change of a gate's state. It runs with the lock of that gate held.
type StateListener func(from, to base.State, reason string)

// NewGate returns a closed gate without a view. It goes offline after Settings.UnreachableAfter,
// unless SetOfflineAt says otherwise.
func NewGate(env *Environment, circuit base.Name, declared Registration, onChange StateListener) *Gate {
	g := &Gate{
		env: env, name: circuit, registration: declared, onChange: onChange, logged: loggedCircuit{name: circuit},
		current: &grant{generation: noGeneration}, view: newView(&base.CircuitView{}, &declared, 0),
		probes: &probes{}, holdUntil: base.Never, unansweredAt: base.Never,
		state: base.StateClosed, settledPause: env.Stalls.LatestPause(),
	}
	if !env.Alone.Load() {
		g.offlineAt = base.Now().Add(env.Settings.UnreachableAfter)
	}
	g.terms.Store(&sharingTerms{gate: g})
	return g
}

// Name identifies the circuit. It needs no lock.
func (g *Gate) Name() base.Name { return g.name }

// ReportsLoad reports whether the view has report.load, as that of an adaptive circuit does. It
// needs no lock.
func (g *Gate) ReportsLoad() bool { return g.load.isCounted() }

// CurrentState is the state by which the gate decides now.
func (g *Gate) CurrentState() base.State {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.refresh(base.Now())
	return g.state
}

// refresh derives the offline breaker, the state and the fast paths from the other fields and the
// time. It must follow each change of those fields.
func (g *Gate) refresh(now base.Instant) {
	g.refreshBreaker(now)
	v, b := &g.view, g.breaker
	state, reason := v.state, v.reason
	admitsAll := v.admit == base.AdmitAll && g.holdUntil == base.Never && now >= v.rampUntil && v.shedding == nil
	steady := admitsAll && g.offlineAt == base.Never && now >= g.staleUntil
	if b != nil {
		switch g.localChoice() {
		case base.UnreachableLocal:
			state, reason = b.state, b.reason
		case base.UnreachableAllow:
			state = base.StateClosed
		case base.UnreachableReject:
			state = base.StateOpen
		}
		admitsAll = state == base.StateClosed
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
	if state != g.state && (!v.missing() || v.modeUntil != 0 || g.decidesWithoutView(now) || b.state != base.StateClosed) {
		g.onChange(g.state, state, reason)
		if g.state = state; state != base.StateHalfOpen {
			g.advice = advice{}
		}
		if state == base.StateClosed {
			g.lateRounds = 0
		}
	}
	if g.lastPause.Load() != g.settledPause {
		g.lastPause.Store(g.settledPause)
	}
	g.quiet, g.steady, g.streak.grant = nil, steady, nil
	if steady && len(g.runs) == 0 && !g.reportNextSuccess && (b == nil || v.offline.Rate == 0) && !g.isFailing(now) {
		g.quiet = g.current
	}
	g.share = 0
	if g.report.Share != nil {
		g.share = min(*g.report.Share, g.env.Cluster.MaxShare())
	}
	// The call that makes a report due is not quiet. Afterwards the report is due already.
	g.room = maxCount / 4
	if limit, calls := g.report.EveryCalls, g.outcomes.period.calls.Calls(); limit > calls {
		g.room = limit - calls - 1
	}
}

// decidesWithoutView reports whether calls have stopped waiting for the circuit's first view.
func (g *Gate) decidesWithoutView(now base.Instant) bool {
	return now >= g.offlineAt || g.unregistered || now < g.registerAt || g.env.Cluster.IsUnreachable() ||
		(g.awaitViewUntil != 0 && now >= g.awaitViewUntil)
}

// changed lets waiting calls decide again.
func (g *Gate) changed(now base.Instant) {
	g.refresh(now)
	g.changes.Send()
}

// update takes the lock, puts the counts of the fast paths into their items, and runs change. Then
// waiting calls decide again.
func (g *Gate) update(change func(now base.Instant)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := base.Now()
	g.settle(now)
	change(now)
	g.changed(now)
}

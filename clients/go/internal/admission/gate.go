// Package admission decides about the calls of one circuit, and counts them. A call passes
// Gate.Admit before its work, and Gate.End after it. See "Gates and views" in
// docs/internals/protocol.md.
//
// The package knows no socket, and starts no goroutine. A Gate reaches the cluster and the work in
// the background only through the interfaces of its Environment.
package admission

import (
	"sync"
	"sync/atomic"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file has the state of a gate. refresh caches the most frequent decisions, so that a healthy
// circuit admits a call by reading one atomic pointer.

// A Gate is all that one process knows about one circuit. decide.go admits its calls, recorder.go
// counts their ends, and sync.go has what concerns the cluster.
//
// The exported methods and update take the lock if they need it. The others need it held, unless
// their comments say otherwise.
type Gate struct {
	env  *Environment
	name base.Name
	// The grant that each call gets without the lock, or nil. Slow calls need the lock for a timer.
	fast atomic.Pointer[grant]
	// The error that each call gets without the lock, until that instant. It is 0 unless open.
	fastRejection      atomic.Value
	fastRejectionUntil atomic.Int64
	// The rejected calls that are not yet added to the buffer.
	rejections atomic.Uint64
	// A copy of settledPause that can be read without the lock.
	lastPause atomic.Pointer[base.Pause]
	// What inner calls need to find their outer call.
	nesting nesting
	// Regular reports include the gate. This changes only with the lock.
	isActive atomic.Bool
	// The goroutines that can be waiting for a change.
	waiters atomic.Int32
	// The client has given up the gate, which gets no more views.
	forgotten atomic.Bool
	// A copy of registration.IsAdaptive that can be read without the lock.
	declaresAdaptive atomic.Bool

	mu sync.Mutex
	// The calls that have succeeded in this process. Reading it needs no lock.
	allSuccesses atomic.Uint64
	unanswered   outcome.Unanswered
	// The probes in a row that have returned a query which has not run.
	unrunProbes int
	// The grant that all calls of this generation get, except probes.
	current *grant
	// quiet equals current while a success only needs to raise successes. Otherwise it is nil.
	quiet *grant
	// The successes of quiet that the buffer lacks, and the time of the first.
	successes      uint64
	successesSince base.Instant
	// The most that successes may reach, and the probability that a success is sampled.
	successCapacity uint64
	share           float64
	// steady says that all calls are admitted without a check, even if some have failed.
	steady bool

	view view
	// What the node has said about which outcomes to report, and when.
	report base.Reporting
	// report has come from a stream that still runs.
	streamed bool
	// From this time on, the client counts as offline. It is Never while a stream works.
	offlineAt base.Instant
	// After a pause of the process, calls wait for a fresh view until this time.
	staleUntil base.Instant

	settledPause *base.Pause
	// The offline breaker, or nil while the view decides.
	breaker *offlineBreaker

	shadow shadowBreaker
	buffer reportBuffer
	// The kinds of reports that the gate has asked for since its last report.
	requestedFlushes Urgency

	timed      timedCalls
	load       load
	backlog    backlog
	retryDelay retryDelay
	// The backoff while the view decides. The offline breaker has its own.
	backoff backoff

	// The longest time from admission to failure of the streams that have broken since the last
	// ordinary success, or 0.
	longestBreak time.Duration

	runs []run
	// The calls of this generation for the own rate, and the time of the report that they cause.
	recent       window
	rateReportAt base.Instant
	// Outcomes from before this time must not open the circuit.
	recoveredAt base.Instant

	reportNextSuccess bool

	// search is nil if no part of the client fetches views.
	search        NodeSearch
	lastKnownMode lastKnownMode

	// The hold is overdue at holdUntil, which is Never without one. holdSent says that the report
	// of its failures is on its way.
	holdUntil  base.Instant
	holdReason string
	holdSent   bool

	// lastSuspension is a revision, so that no suspension is obeyed twice.
	suspended         bool
	lastSuspension    uint64
	suspensionMessage string

	// acquiring says that a request for a permit is running. No request begins before askAt.
	acquiring bool
	answers   uint64 // The requests for a permit that have ended.
	permit    *grant // Granted, and not yet taken by a call.
	askAt     base.Instant
	// When this circuit alone goes offline, because those requests get no answer, or Never.
	unansweredAt base.Instant
	// The probes with a permit of the current generation.
	probes *probes

	lateRounds int

	registration Registration
	// The revision of the last view in which the circuit existed.
	seen uint64
	// Somebody has removed the circuit on purpose, so a call must not register it again.
	unregistered bool
	// After a refused registration, the next attempt waits until this time.
	registerAt base.Instant
	// Until this time, calls wait for the view that answers a registration. 0 if none has begun.
	awaitViewUntil base.Instant
	// The cluster has answered a registration that follows the deployment, so later ones do not.
	hasFollowed bool
	// The last view has said that the cluster does not have the circuit.
	wasMissing bool
	// The kinds of notes that are logged already.
	noted []string

	// Wakes the waiting calls, so that they are decided again.
	changes  base.Broadcast
	state    base.State
	onChange StateListener
	// The last rejection, and the error that its caller has got.
	rejection      Rejection
	rejectionError error
	// A call was rejected since the circuit last admitted all.
	rejecting bool

	logged loggedCircuit
	// The last failure of this process, for the log.
	lastText     outcome.LastText
	lastFailedAt base.Instant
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
	g.timed.alarm.Ring = g.countSlowCalls
	g.declaresAdaptive.Store(declared.IsAdaptive)
	return g
}

func (g *Gate) Name() base.Name { return g.name }

// ReportsLoad reports whether the node asks for the load. It needs no lock.
func (g *Gate) ReportsLoad() bool { return g.load.isCounted() }

// MayBeAdaptive reports whether the view or the program says so. It needs no lock.
func (g *Gate) MayBeAdaptive() bool { return g.ReportsLoad() || g.declaresAdaptive.Load() }

// CountsClass reports whether a user's rule counts the failures of a class.
func (g *Gate) CountsClass(class string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.view.hasOwnRule(class) && !g.view.ignores(class)
}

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
	g.activate()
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
		// The first calls of a circuit wait while a node without a quorum may still tell its mode.
		steady = admitsAll && now >= g.offlineAt && !g.awaitsMode(now)
	}
	if g.throttles(now) {
		admitsAll, steady = false, false
	}
	// A ramp ends without a new view, so the log needs a timer for it.
	if g.rejecting && admitsAll {
		g.rejecting = false
		g.env.RejectionLog.note(&g.logged, nil, "", now)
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
	// The listener can make a call at once, so it runs after the fast paths are updated. Without a
	// view, the state is unknown until a mode, the end of the wait or the offline breaker gives
	// one.
	if state != g.state && (!v.missing() || v.modeUntil != 0 || g.decidesWithoutView(now) || b.state != base.StateClosed) {
		g.onChange(g.state, state, reason)
		if g.state = state; state != base.StateHalfOpen {
			g.retryDelay = retryDelay{}
		}
		if state == base.StateClosed {
			g.lateRounds = 0
		}
	}
	if g.lastPause.Load() != g.settledPause {
		g.lastPause.Store(g.settledPause)
	}
	g.steady = steady
	g.refreshQuiet(now)
}

// refreshQuiet is the part of refresh that decides whether successes take their fast path.
func (g *Gate) refreshQuiet(now base.Instant) {
	g.quiet = nil
	// A counter is enough only if a success can change nothing. A success can end failures in a
	// row, or be due for a report. It can also complete the minimum of calls for a failure rate.
	if g.steady && len(g.runs) == 0 && !g.reportNextSuccess && (g.breaker == nil || g.view.offline.Rate == 0) && !g.isFailing(now) {
		g.quiet = g.current
	}
	g.refreshShare()
	// The call that reaches EveryCalls must take the general path, which asks for the report.
	// Otherwise the capacity only keeps the count well below the most that a node accepts.
	g.successCapacity = maxCount / 4
	if limit, calls := g.report.EveryCalls, g.buffer.period.calls.Calls(); limit > calls {
		g.successCapacity = limit - calls - 1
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

// update runs change with the lock and settled outcomes. Then waiting calls decide again.
func (g *Gate) update(change func(now base.Instant)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := base.Now()
	g.settle(now)
	change(now)
	g.changed(now)
}

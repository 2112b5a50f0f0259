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
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file has the state of a gate, and keeps its cached decisions current.
//
// A gate normally obeys the circuit's view. It caches the most frequent decisions, so that most
// calls take a *fast path* without the checks. For example, while the view says to admit all calls,
// Admit reads one atomic pointer and returns. When the cluster opens the circuit, a new view
// arrives, refresh clears that pointer, and calls are rejected. If the cluster is lost for 3 s (by
// default), the gate's offline breaker decides instead.
//
// Terms:
//   - view: what a node of the cluster tells this client about a circuit: whether to admit calls,
//     and when to report them.
//   - generation: a number that the cluster raises when a circuit changes its state, and when an
//     adaptive circuit begins to reject nearly all calls. A call belongs to the generation in which
//     it was admitted.
//   - grant: the record of an admission. It says in which state of the circuit a call was admitted,
//     and whether the call is a probe.
//   - probe: a real call that tests whether the dependency is back, while the circuit is half-open.
//   - permit: the cluster's permission for one call to test the dependency of a half-open circuit.
//   - hold: a short wait of all new calls. It begins when the failures of this process are enough
//     to open the circuit, and ends when the cluster has answered their report.
//   - offline breaker: an ordinary breaker in this process. It decides while the cluster cannot,
//     and while the cluster has suspended this client because only its calls fail.
//   - mode: an operator's order to reject all calls of a circuit, or to admit all.

// A Gate is all that one process knows about one circuit. decide.go admits its calls, recorder.go
// counts their ends, and sync.go has what concerns the cluster.
//
// The exported methods and update take the lock if they need it. The others need it held, unless
// their comments say otherwise.
type Gate struct {
	env  *Environment
	name base.Name
	// fast is the grant that each call gets without the lock. It is nil unless all calls are
	// admitted. It is also nil if the policy counts calls that run too long as *slow*, because each
	// call then needs a timer.
	fast atomic.Pointer[grant]
	// While the cluster rejects all calls, each gets the error in fastRejection without the lock,
	// until the instant fastRejectionUntil. Later calls take the lock, because they must update the
	// field own or the time to retry. That instant is 0 in all other states.
	fastRejection      atomic.Value
	fastRejectionUntil atomic.Int64
	// The rejected calls that are not yet added to the field outcomes.
	rejections atomic.Uint64
	// A *pause* is a time of 3 s or more in which the process stood still. The client then
	// distrusts its views and its running calls. lastPause is the last one that the gate has
	// handled. It is a copy of settledPause that can be read without the lock.
	lastPause atomic.Pointer[base.Pause]
	// A call that begins inside another call of the same circuit passes with that outer call.
	// goroutines finds the outer call if the context does not name it. terms says how many inner
	// calls may fail before they stop passing in that way.
	goroutines markedGoroutines
	terms      atomic.Pointer[sharingTerms]

	mu sync.Mutex
	// The calls that have succeeded in this process. Reading it needs no lock.
	allSuccesses atomic.Uint64
	// The grant that all calls of this generation get, except probes.
	current *grant
	// quiet equals current while the circuit is healthy: all calls are admitted, and a success only
	// needs to raise the counter successes. Otherwise quiet is nil.
	quiet *grant
	// The successes of the quiet grant that are not yet added to the field outcomes, and the time
	// of the first.
	successes      uint64
	successesSince base.Instant
	// room is the highest value that the counter successes may reach. Further successes take the
	// *general path*, which does all the work for each call.
	//
	// In a large fleet, the client *samples* a random share of its calls: it reports them at once,
	// and only they count for failures in a row. share is the probability that a success is
	// sampled.
	room  uint64
	share float64
	// steady says that all calls are admitted without a check, even if some have failed. streak is
	// a fast path that counts the outcomes of such calls after a failure.
	steady bool
	streak streak

	view view
	// What the node has said about which outcomes to report, and when.
	report base.Reporting
	// The field report has come from a *stream*, and that stream still runs. A stream is a
	// connection on which a node sends each change of a circuit at once.
	streamed bool
	// From this time on, the client counts as offline. It is Never while a stream works.
	offlineAt base.Instant
	// After a pause of the process, the view can be out of date. So calls wait for a new stream
	// until this time.
	staleUntil base.Instant
	// The last pause that the gate has handled.
	settledPause *base.Pause
	// The offline breaker, or nil while the view decides.
	breaker *offlineBreaker
	// A model of the breaker that this process would have without Brama. It rejects no call, and
	// only tells the offline breaker when to probe again.
	own ownBreaker
	// The outcomes that wait for a report.
	outcomes outcomes
	// An outcome that can change a decision is reported at once. These are the kinds of such
	// reports that the gate has asked for since its last report.
	hurried Urgency
	// The running calls that can still become slow.
	timed timedCalls
	// Counts the running calls of an adaptive circuit, and limits how many run at a time.
	load load
	// backlog computes the time to retry for calls that an adaptive circuit rejects. advice
	// computes it for calls that are rejected after an open period.
	backlog backlog
	advice  advice
	// How long a consumer of a queue should wait after the view has rejected a call. The offline
	// breaker has a separate backoff.
	backoff backoff
	// The failures in a row of this process.
	runs []run
	// For a policy with a failure rate, recent has the latest calls of this generation. If they
	// reach that rate, the gate asks for a report at rateReportAt.
	recent       window
	rateReportAt base.Instant
	// Outcomes from before this time must not open the circuit.
	recoveredAt base.Instant
	// The next success must be reported at once.
	reportNextSuccess bool

	// A node has a *quorum* while it is in touch with a majority of the nodes. These fields serve
	// while no such node answers. search looks for one, and is nil if no part of the client fetches
	// views. heard has the mode that nodes without a quorum have told. offlineCalls remembers a
	// recovery of the dependency that the cluster has not seen.
	search       NodeSearch
	heard        heardMode
	offlineCalls offlineCalls

	// If the cluster has not answered a hold by holdUntil, the offline breaker takes over. That
	// time is Never without a hold. holdReason is the text of the failure that began the hold.
	// holdSent says that the report of that failure is on its way.
	holdUntil  base.Instant
	holdReason string
	holdSent   bool

	// The cluster *suspends* a client whose calls fail while those of others succeed: that client
	// must reject its own calls. lastSuspension is the *revision* of the last such order, so that
	// none is obeyed twice. A revision is a number that rises with each change in the cluster.
	suspended      bool
	lastSuspension uint64

	// acquiring says that a request for a permit is running. No request begins before askAt.
	acquiring bool
	answers   uint64 // The requests for a permit that have ended.
	permit    *grant // Granted, and not yet taken by a call.
	askAt     base.Instant
	// When this circuit alone goes offline, because those requests get no answer, or Never.
	unansweredAt base.Instant
	// The probes with a permit of the current generation.
	probes *probes
	// The rejection of one call in a group of parallel calls can make the program cancel the whole
	// group, and with it a probe. lateRounds counts the probes that were cancelled too long after a
	// rejection to prove that. After a few, the gate tries letting such calls wait for the probe.
	lateRounds int

	// What the program has declared about the circuit. The client registers it in the cluster.
	registration Registration
	// The revision of the last view in which the circuit existed.
	seen uint64
	// Somebody has removed the circuit on purpose, so a call must not register it again.
	unregistered bool
	// After a refused registration, the next attempt waits until this time.
	registerAt base.Instant
	// Until this time, calls wait for the view that answers a registration. 0 if none has begun.
	awaitViewUntil base.Instant
	// The cluster has answered a registration that replaces the circuit's policy with the declared
	// one. Later registrations do not ask for that again.
	hasFollowed bool
	// The last view has said that the cluster does not have the circuit.
	wasMissing bool
	// If the declared policy does not apply, the node sends a note that says why. These kinds of
	// notes are logged already.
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
	// What the log has said about the rejections of this circuit.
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
	// Alone says that the client has no cluster or is closed. The gate is then offline at once.
	if !env.Alone.Load() {
		g.offlineAt = base.Now().Add(env.Settings.UnreachableAfter)
	}
	g.terms.Store(&sharingTerms{gate: g})
	return g
}

// Name identifies the circuit. It needs no lock.
func (g *Gate) Name() base.Name { return g.name }

// ReportsLoad reports whether the node asks for the number and the durations of running calls, as
// it does for an adaptive circuit. It needs no lock.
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
	// A closed circuit still rejects some calls in two cases. During a *ramp* after its closing,
	// the share of admitted calls rises gradually. During *shedding*, an adaptive circuit rejects a
	// part of the calls because its dependency is overloaded or down.
	admitsAll := v.admit == base.AdmitAll && g.holdUntil == base.Never && now >= v.rampUntil && v.shedding == nil
	steady := admitsAll && g.offlineAt == base.Never && now >= g.staleUntil
	if b != nil {
		// The setting OnUnreachable can allow or reject all calls, in place of the breaker's
		// decision.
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
	// The log says when rejections end, and nil tells it so. A ramp ends without a new view, so
	// awaitRampEnd sets a timer for another refresh.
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
	// The fast paths are updated before the listener runs, because the listener can make a call at
	// once.
	//
	// Without a view, the state is not known yet, so the listener learns of no change. The
	// exceptions are a mode, the end of the wait for a view, and an offline breaker that has opened
	// meanwhile.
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
	// A counter is enough only if a success can change nothing. A success can end failures in a
	// row, or be due for a report. It can also complete the minimum of calls for a failure rate.
	if steady && len(g.runs) == 0 && !g.reportNextSuccess && (b == nil || v.offline.Rate == 0) && !g.isFailing(now) {
		g.quiet = g.current
	}
	g.share = 0
	if g.report.Share != nil {
		// The node names a share for this circuit, and a maximum for all circuits of the client.
		g.share = min(*g.report.Share, g.env.Cluster.MaxShare())
	}
	// The node can ask for a report after each EveryCalls calls. The call that reaches this number
	// must take the general path, which asks for the report. Later calls need not.
	// Without such a number, room only keeps the count well below the most that a node accepts.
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

// update takes the lock, adds the counts of the fast paths to the field outcomes, and runs change.
// Then waiting calls decide again.
func (g *Gate) update(change func(now base.Instant)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := base.Now()
	g.settle(now)
	change(now)
	g.changed(now)
}

package brama

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// A rejected call that has no better hint can be tried again after this time.
const retrySoon = 100 * time.Millisecond

// A gate decides about the calls of one circuit in one process: "Decide" in
// docs/internals/protocol.md. admit.go has the waits of the calls, gate_count.go their ends, and
// gate_sync.go what concerns the cluster.
//
// The first methods of each file take the lock. The others need it held.
type gate struct {
	client *Client
	name   name
	// Set while calls need neither a decision nor timing. Then admission takes no lock.
	fast atomic.Pointer[grant]
	// fastRejection is set while the cluster rejects all calls. Then a rejection takes no lock.
	// rejections counts the calls that were rejected this way, and are in no item yet.
	fastRejection atomic.Pointer[RejectedError]
	rejections    atomic.Uint64
	// From this instant on, a rejection takes the lock, because it counts for own or advice.
	fastRejectionUntil atomic.Int64
	// The last pause of the process that the fast paths have taken into account.
	lastPause  atomic.Pointer[pause]
	goroutines markedGoroutines
	terms      atomic.Pointer[sharingTerms]
	results    checkedTypes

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

	search       *nodeSearch // nil without a watcher.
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

	changes   broadcast
	state     State
	listeners []listener
	rejection *RejectedError
	// A call was rejected since the circuit last admitted all.
	rejecting bool
	logged    loggedCircuit
}

// A grant says under which terms calls were admitted. They never change. Each probe has its own.
type grant struct {
	generation int64
	// Calls of an earlier epoch count in the totals only. See beginEpoch.
	epoch  uint64
	permit string
	// It belongs to a probe that has not ended.
	probing atomic.Bool
	// It is set when a probe begins.
	period       *probes
	cancellation cancellation
}

func newProbe(generation int64, epoch uint64, permit string) *grant {
	probe := &grant{generation: generation, epoch: epoch, permit: permit}
	probe.probing.Store(true)
	return probe
}

func newGate(client *Client, circuit name, declared registration) *gate {
	g := &gate{
		client: client, name: circuit, registration: declared, logged: loggedCircuit{name: circuit},
		current: &grant{generation: noGeneration}, view: newView(&circuitView{}, &declared.policy, client.config.Standalone, 0),
		probes: &probes{}, holdUntil: never, unansweredAt: never,
		state: StateClosed, settledPause: client.stalls.lastPause.Load(),
	}
	g.terms.Store(&sharingTerms{gate: g})
	return g
}

func (g *gate) currentState() State {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.refresh(clock())
	return g.state
}

// decide returns a grant, or the time until which the call waits for a change, or neither after
// it has set g.rejection.
func (g *gate) decide(now instant, call *caller) (*grant, instant) {
	v := &g.view
	if until := g.awaitView(now, call); now < until {
		return nil, until
	}
	g.refresh(now)
	switch {
	case g.breaker != nil:
		return g.decideLocally(now, call)
	case g.holdUntil != never && now < call.hold:
		return nil, min(call.hold, g.holdUntil)
	case g.holdUntil != never:
		return g.reject(CauseHold, g.holdReason, retryHint{pause: retrySoon})
	case v.admit == admitNone:
		cause, fastUntil := causeState, g.own.probeAt
		if v.modeUntil != 0 {
			cause, fastUntil = CauseForced, never
		}
		if now >= v.retryAt {
			return g.reject(cause, v.reason, retryHint{pause: g.advice.next(now)})
		}
		if g.reject(cause, v.reason, retryHint{at: v.retryAt}); g.offlineAt == never {
			g.fastRejectionUntil.Store(int64(min(fastUntil, v.retryAt)))
			g.fastRejection.Store(g.rejection)
		}
		return nil, 0
	case v.admit == admitAsk:
		return g.decideProbe(now, call)
	case v.shedding != nil && call.outer.sharesSlot():
		return g.current, 0
	case v.limit != nil && !g.load.admits(now), v.limit == nil && v.shedding != nil && rand.Float64() >= v.shedding.Share:
		return g.reject(CauseShedding, v.rejection.Reason, retryHint{pause: g.backlog.push(&v.rejection, now)})
	case now < v.rampUntil && rand.Float64() >= v.rampShare(now):
		return g.reject(CauseRamp, "the circuit has just closed", retryHint{pause: retrySoon})
	}
	return g.current, 0
}

func (g *gate) decideProbe(now instant, call *caller) (*grant, instant) {
	if g.probes.coversCall(now) {
		return nestedGrant, 0
	}
	if permit := g.permit; permit != nil {
		if g.permit = nil; permit.permit != "" {
			g.probes.begin(permit, now)
		}
		g.changes.send()
		return permit, 0
	}
	// A call without time to wait asks, too: the next one takes the permit.
	if g.ask(now); now >= g.askAt && now < call.permit {
		return nil, call.permit
	}
	return g.decideBesideProbe(g.probes, now, call, !g.client.nodes.unreachable.Load())
}

// decideBesideProbe is for a call that cannot be a probe.
func (g *gate) decideBesideProbe(probes *probes, now instant, call *caller, canWait bool) (*grant, instant) {
	until := call.overdueAt
	if !canWait || now >= until {
		if probes.passesOverdue(call.askedAt) {
			return overdueGrant, 0
		}
		until = min(call.giveUpAt, probes.awaitedUntil(call.askedAt, g.client.config.AcquireTimeout))
	}
	if call.awaitsProbe = probes.detains(call.askedAt, canWait && now < until); call.awaitsProbe {
		return nil, until
	}
	return g.rejectBesideProbe(now)
}

func (g *gate) rejectBesideProbe(now instant) (*grant, instant) {
	pause := g.advice.next(now)
	if b := g.breaker; b != nil {
		return g.reject(g.localCause(), b.reason, retryHint{pause: pause})
	}
	return g.reject(causeState, g.view.reason, retryHint{g.askAt, pause})
}

// ask begins a request for a permit, unless one runs or a pause lasts.
func (g *gate) ask(now instant) {
	if now >= g.askAt && !g.acquiring {
		g.acquiring = g.client.spawn(g.acquire)
	}
}

func (g *gate) decideLocally(now instant, call *caller) (*grant, instant) {
	if now >= g.unansweredAt && now < g.offlineAt {
		g.ask(now) // The call does not wait for the answer.
	}
	switch b, choice := g.breaker, g.localChoice(); {
	case choice == UnreachableReject:
		// A call that cannot wait for the first view is rejected before the state is known.
		return g.rejectIn(StateOpen, CauseOffline, "the cluster does not decide about this circuit now", retryHint{pause: time.Second})
	case choice == UnreachableAllow || b.state == StateClosed:
		return g.current, 0
	case b.state == StateOpen:
		return g.reject(g.localCause(), b.reason, retryHint{at: b.retryAt})
	case b.probes.coversCall(now):
		return nestedGrant, 0
	case b.probe == nil:
		b.probe, b.retryAt = b.probes.begin(newProbe(0, g.current.epoch, ""), now), now.add(probeWaitLimit)
		return b.probe, 0
	default:
		return g.decideBesideProbe(b.probes, now, call, true)
	}
}

func (g *gate) localChoice() Unreachable {
	if g.suspended || g.client.alone.Load() {
		return UnreachableLocal
	}
	return g.client.config.OnUnreachable
}

func (g *gate) localCause() Cause {
	switch {
	case g.suspended:
		return CauseSuspended
	case g.client.config.Standalone:
		return causeState
	}
	return CauseOffline
}

func (g *gate) reject(cause Cause, reason string, retry retryHint) (*grant, instant) {
	return g.rejectIn(g.state, cause, reason, retry)
}

// rejectIn allocates only if the error differs from the last one.
func (g *gate) rejectIn(state State, cause Cause, reason string, retry retryHint) (*grant, instant) {
	next := RejectedError{g.name.Identifier, g.name.Scope, state, reason, cause, retry, ""}
	switch {
	case cause == CauseShedding:
		next.shedding = g.view.shedding.Reason
	case cause == causeState && state == StateHalfOpen:
		next.Cause = CauseHalfOpen
	case cause == causeState:
		next.Cause = CauseOpen
	}
	if g.rejection == nil || *g.rejection != next {
		g.rejection = new(RejectedError)
		*g.rejection = next
	}
	if !g.rejecting {
		now := clock()
		g.rejecting = true
		g.client.rejectionLog.note(&g.logged, g.rejection, now)
		g.awaitRampEnd(now)
	}
	return nil, 0
}

// awaitRampEnd causes a refresh at the end of a ramp, so that the log learns of it without a call.
func (g *gate) awaitRampEnd(now instant) {
	if now < g.view.rampUntil {
		g.checkSlowCallsAt(g.view.rampUntil)
	}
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
		case UnreachableLocal:
			state, reason = b.state, b.reason
		case UnreachableAllow:
			state = StateClosed
		case UnreachableReject:
			state = StateOpen
		}
		admitsAll = state == StateClosed
		steady = admitsAll && now >= g.offlineAt && !g.awaitsMode(now)
	}
	if g.rejecting && admitsAll {
		g.rejecting = false
		g.client.rejectionLog.note(&g.logged, nil, now)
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
	if g.fastRejection.Load() != nil {
		g.fastRejection.Store(nil) // The next call sets it again.
	}
	// The fast paths change first, because a listener can make a call at once and without the lock.
	// Without a view, the state is not known yet, unless the breaker has opened meanwhile.
	if state != g.state && (!v.missing() || v.modeUntil != 0 || g.decidesWithoutView(now) || b.state != StateClosed) {
		g.client.announce(g, g.state, state, reason)
		if g.state = state; state != StateHalfOpen {
			g.advice = advice{}
		}
		if state == StateClosed {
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
		g.share = min(*g.report.Share, g.client.pace.Load().MaxShare)
	}
	// The call that makes a report due is not quiet. Afterwards the report is due already.
	g.room = maxCount / 4
	if limit, calls := g.report.EveryCalls, g.outcomes.period.calls.calls(); limit > calls {
		g.room = limit - calls - 1
	}
}

func (g *gate) decidesWithoutView(now instant) bool {
	return now >= g.offlineAt || g.unregistered || now < g.registerAt || g.client.nodes.unreachable.Load() ||
		(g.awaitViewUntil != 0 && now >= g.awaitViewUntil)
}

// refreshBreaker makes sure that there is a breaker exactly while the view does not decide.
func (g *gate) refreshBreaker(now instant) {
	v := &g.view
	g.obeyHeardMode(now)
	offline := (now >= min(g.offlineAt, g.unansweredAt) || v.missing()) && now >= v.modeUntil
	if !offline && !g.suspended && now < g.holdUntil {
		g.breaker = nil
		return
	}
	if g.breaker == nil {
		g.breaker = &offlineBreaker{state: StateClosed}
		switch {
		case g.holdUntil != never:
			g.breaker.inherit(g.holdReason, g.own.retryAt(&v.offline, min(now, g.holdUntil)))
		case v.modeUntil != 0: // The view does not have the state below a mode.
		case v.admit == admitNone:
			g.breaker.inherit(v.reason, v.retryAt)
		case v.admit == admitAsk:
			g.breaker.inherit(v.reason, now)
		}
	}
	g.breaker.advance(now)
}

// changed lets waiting calls decide again.
func (g *gate) changed(now instant) {
	g.refresh(now)
	g.changes.send()
}

"""Admits or rejects one call, or says how long it must wait for that decision.

The client decides from memory, by the last view that the cluster has sent. Some calls must wait
first: for the first view, for the end of a hold, or for a permit. After each wait, the checks begin
again.

Such a wait takes at most a second by default. A call with a deadline waits for at most a tenth of
its time for a view or a hold, and a quarter for a permit. So a call that has 200 ms waits for at
most 20 ms for a view, and 50 ms for a permit. A sibling can wait longer for its probe.

Terms:

- The *gate* is the object that has all that one process knows about one circuit.
- A *view* is the cluster's message about one circuit. It tells the client whether to admit calls,
  and when to report their outcomes.
- A *ticket* is the record that a call gets when it is admitted. The client needs it to count the
  call's outcome.
- A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
  cluster's permission for one probe.
- A *sibling* is a call that begins together with a probe of its circuit. Its rejection can make the
  program cancel the probe, so a sibling may have to wait for the probe instead.
- A *hold* begins when this client alone has had enough failures in a row to open the circuit. New
  calls then wait until the cluster has answered the report of these failures.
- The *offline breaker* is an ordinary circuit breaker in this process. It decides about calls while
  the cluster cannot. It also decides during a *suspension*, which is the cluster's order that this
  client alone rejects its calls, because only they fail.
- A *mode* is an operator's order that overrules the policy, such as `forced_open`. A node has a
  *quorum* while it is in touch with a majority of the nodes. A *heard* mode comes from a node
  without a quorum, and can be out of date. The client obeys it only if it finds no node with a
  quorum.
- *Shedding* is how an adaptive circuit rejects calls without opening. It admits only a fraction of
  the calls, or sets a *limit* on how many run at a time.

`decide` takes the client's lock. The other functions must be called with that lock held. See
"Decide" and "Waits" in docs/internals/protocol.md.
"""

from math import inf

from .._errors import Rejected, explain
from .gate import Gate
from .load import SHARED_SLOT
from .offline_breaker import OfflineBreaker
from .probes import Probes
from .ticket import OVERDUE, UNCOUNTED, Caller, Running, Ticket

# A rejected call is told to try again after this many seconds if no better time is known.
_RETRY_SOON = 0.1
# If a probe of the offline breaker takes this long, another call may probe.
_OFFLINE_PROBE_SECONDS = 30


def decide(gate: Gate, caller: Caller, call: Running) -> Ticket | float:
    """Returns the ticket of an admitted call, or raises `Rejected`.

    If the call must wait, the result is a time instead. The caller then sleeps until that time or
    until the circuit changes, and calls this function again.

    `caller` has the deadlines of the call's waits, and `call` has the state of the same call. The
    checks have the same numbers in all Brama clients.
    """
    # 1. A call that begins inside a probe of its circuit is admitted. The code that wraps the
    # guarded function has made that check already, because only it knows the outer calls.
    shared, state = gate.shared, gate.state
    with shared.lock:
        # If the process has just stood still for seconds, `wake_time` first lets the client handle
        # that, so that no call is decided by what the client knew before.
        now = shared.wake_time()
        # A running call can have become slow or timed out. Count it first, because that can change
        # this decision.
        if now >= gate.timers.next_at:
            gate.check(now)
        # 2. Without a current view, the call waits for one. If none comes, a heard mode applies.
        if now < (until := awaits_view(gate, caller, now)):
            return until
        # 3. The offline breaker decides in place of the cluster. If no node can be reached, a hold
        # cannot get its answer, so the breaker takes over from the hold at once.
        if (hold := state.hold) and shared.nodes.down:
            hold.until = now
        if breaker := state.offline_breaker(now):
            return _decide_offline(gate, breaker, call, caller, now)
        view = state.view
        # 4. During a hold, the call waits. It is rejected if its wait runs out.
        if hold:
            if now < caller.until:
                return min(caller.until, hold.until)
            raise _reject(gate, view.state, hold.reason, _RETRY_SOON, now, "hold")
        # 5. The circuit is open: the view admits no call.
        if view.admit == "none":
            cause = "forced" if view.mode_until else ""
            # The open period can be over before the half-open view arrives. The view then has no
            # time to retry, and `_advise` chooses one.
            wait = view.retry_at - now if now < view.retry_at else _advise(gate, now)
            raise _reject(gate, view.state, view.reason, wait, now, cause)
        # 6. The circuit is half-open: the client must ask the cluster for a permit.
        if view.admit == "ask":
            return _decide_probe(gate, call, caller, now)
        # 7. Shedding and its limit can reject the call. Each running call takes one place under the
        # limit, a slot. `SHARED_SLOT` marks a call that begins inside another call of this circuit.
        # It uses the slot of that outer call, and so passes.
        if call.cohort is SHARED_SLOT and view.shed_share is not None:
            return state.ticket
        if view.limit is not None:
            # `load` counts the running calls. An admitted call keeps the counter in which it takes
            # its slot, its `cohort`, so that its end can free the slot.
            if not gate.load.admits(now):
                raise _shed(gate, now)
            call.cohort = gate.load.begin()  # Under the lock, so no other thread takes the slot.
        elif view.shed_share is not None:
            if view.shed_share < 1 and shared.random() >= view.shed_share:
                raise _shed(gate, now)
        # 8. A ramp is a time after the circuit has closed, in which it admits a rising fraction of
        # the calls. It rejects the others at random, and does not apply during shedding.
        elif (share := view.admitted_share(now)) < 1 and shared.random() >= share:
            raise _reject(gate, view.state, "the circuit has just closed", _RETRY_SOON, now, "ramp")
        # 9. Admit. All ordinary calls share one ticket, until the circuit's state changes.
        return state.ticket


def awaits_view(gate: Gate, caller: Caller, now: float) -> float:
    """Returns until when a call waits for a view, or minus infinity if it does not wait.

    This also asks the cluster to register a missing circuit. If the wait ends without a view, a
    heard mode takes effect.
    """
    shared, state, registration = gate.shared, gate.state, gate.registration
    # From `offline_at` on, the client has had no working cluster for too long to wait for one.
    if now >= state.offline_at:
        return -inf
    # A circuit is missing while the cluster does not have it. Registering creates it there.
    if state.view.missing:
        registration.register(now)
    # `asked_at` is set only while a request for a view is on its way.
    if (asked_at := registration.asked_at) is None:
        return -inf
    has_mode = state.heard and now < state.heard.mode_until
    # Waiting is useless if no node can be reached. It is also useless if a heard mode is known and
    # all nodes have been asked for a view.
    if not (shared.nodes.down or (has_mode and registration.tried.issuperset(shared.nodes.all()))):
        # `on_wait` makes the background threads try other nodes too. The call must tell them again
        # at `search_at`, so it sleeps no longer than that.
        search_at = shared.on_wait(min(caller.until - caller.began, caller.view_seconds), now)
        if now < (until := min(caller.until, asked_at + caller.view_seconds)):
            return min(until, search_at)
    state.obey_newest_mode(now)
    return -inf


def _decide_probe(gate: Gate, call: Running, caller: Caller, now: float) -> Ticket | float:
    """Decides about a call of a half-open circuit, which needs a permit of the cluster."""
    shared, state, until = gate.shared, gate.state, caller.permit_until
    # `pause` is how long the client must still wait before it may ask for a permit again.
    probes, pause = state.probes, gate.permits.ask_at - now
    # A grant is the ticket with which the cluster has answered an earlier request for a permit.
    if grant := gate.permits.take():
        return probes.begin(grant, call, caller, now)
    if probes.siblings_wait:  # After its wait for a probe, a call has new time for a permit.
        until = max(until, min(caller.probe_until, probes.answered_at + until - caller.began))
    # Ask for a permit in the background. A call without time to wait asks too, unless other calls
    # are waiting already. The next call can then use the permit.
    if pause <= 0 and not shared.nodes.down and (now < until or not gate.waiters):
        shared.work_queue.acquire(gate.key)
        if now < until:
            return until
    until = -inf if shared.nodes.down else min(caller.probe_until, state.offline_at)
    return _without_probe_slot(gate, probes, call, caller, until, state.view.reason, pause, now)


def _decide_offline(
    gate: Gate, breaker: OfflineBreaker, call: Running, caller: Caller, now: float
) -> Ticket | float:
    """Decides about a call while the cluster does not.

    The setting `on_unreachable` can allow or reject all calls. By default, the offline breaker
    decides.
    """
    shared, state = gate.shared, gate.state
    # From `unanswered_at` on, the breaker decides because requests for permits get no answer. While
    # the client still reaches the cluster, it keeps asking. An answer hands the decision back to
    # the cluster.
    if max(state.unanswered_at, gate.permits.ask_at) <= now < state.offline_at:
        shared.work_queue.acquire(gate.key)  # The call does not wait for the answer.
    if (choice := state.offline_choice()) == "reject":
        raise _reject(gate, "open", "the cluster does not decide about this circuit now", 1, now)
    if choice == "allow" or breaker.state_at(now) == "closed":
        return state.ticket
    if breaker.state == "open":
        raise _reject(gate, "open", breaker.reason, breaker.retry_at - now, now)
    if breaker.probe:
        return _without_probe_slot(
            gate, breaker.probes, call, caller, caller.probe_until, breaker.reason, 0, now
        )
    # This call becomes the breaker's probe, which has no permit. The 0 in its ticket means that the
    # cluster counts it only in the statistics. If it hangs, another call may probe at `retry_at`.
    ticket = Ticket(0, "", probe=True)
    breaker.probe, breaker.retry_at = ticket, now + _OFFLINE_PROBE_SECONDS
    return breaker.probes.begin(ticket, call, caller, now)


def _without_probe_slot(
    gate: Gate,
    probes: Probes,
    call: Running,
    caller: Caller,
    until: float,
    reason: str | None,
    wait: float,
    now: float,
) -> Ticket | float:
    """Decides about a call of a half-open circuit that cannot be a probe now.

    A sibling waits until the time `until` at most, and can be admitted when it is overdue. Other
    calls are rejected with `reason`, and are told to try again after at least `wait` seconds.

    The tickets `UNCOUNTED` and `OVERDUE` admit a call whose outcome counts only in the statistics.
    """
    # An earlier probe has failed because its own code called this circuit and was rejected. The
    # client cannot recognize such calls in this program, so all calls pass while a probe runs.
    if probes.admits_all():
        return UNCOUNTED
    # `delays` says that this call is a sibling, in a program that has cancelled probes before. The
    # call is overdue after 30 s, or after a quarter of its time. `passes_overdue` admits up to
    # eight overdue siblings of a probe. Further ones keep waiting.
    if now < until and probes.delays(caller):
        call.waited_for_probe = True
        if now < caller.overdue_at:
            return min(until, caller.overdue_at)
        return OVERDUE if probes.passes_overdue(caller) else until
    # A sibling whose wait would block an event loop is overdue at once.
    if caller.cannot_wait and probes.passes_overdue(caller):
        return OVERDUE
    # If a probe is cancelled soon after this rejection, later siblings wait for their probe.
    probes.on_rejection(call, now)
    raise _reject(gate, gate.state.name_at(now), reason, max(wait, _advise(gate, now)), now)


def _advise(gate: Gate, now: float) -> float:
    """Returns the seconds to retry after the open period.

    They grow while callers keep returning.
    """
    return gate.state.advice.give(gate.shared.random(), now)


def _shed(gate: Gate, now: float) -> Rejected:
    """Rejects a call by shedding. Each such call gets its own time to retry, one after another."""
    view = gate.state.view
    wait = gate.backlog.add(view, gate.shared.random(), now)
    return _reject(gate, view.state, view.shed_failure, wait or _RETRY_SOON, now, "shedding")


def _reject(gate: Gate, state: str, reason: str | None, wait: float, now: float, cause: str = "") -> Rejected:
    """Counts a rejection, and returns its exception.

    `wait` is the seconds after which the caller should try again. `cause` says why the call is
    rejected, and is empty if the reason is simply that the circuit is open or half-open. While the
    offline breaker decides, the cause becomes "offline" or "suspended". That does not apply to a
    standalone client, which is one that was set up without a cluster.
    """
    gate.recorder.count_rejection(now)
    # A consumer of a queue asks `readiness` when to try its next call. A rejection can delay that.
    gate.readiness.on_rejection(wait, gate.watched, now)
    if cause not in ("forced", "ramp", "shedding"):
        # `own_breaker` simulates a breaker that sees only this client's calls, and says how soon
        # the offline breaker probes again. It counts this call as one that would have failed.
        gate.state.own_breaker.add(1, False, gate.state.view.offline, now)
    if gate.state.breaker and not gate.shared.standalone:
        cause = "suspended" if gate.state.suspended else "offline"
    rejected = Rejected(str(gate), state, reason, max(wait, 0) if wait < inf else None)
    rejected._cause = cause
    if cause == "shedding":
        rejected._shedding = gate.state.view.shed_reason
    elif cause == "ramp":
        # No view announces the end of a ramp. So set a timer, for the log to say when rejections
        # end.
        gate.shared.work_queue.check(gate.key, gate.state.view.ramp_until)
    gate.rejections.failure = gate.recorder.recent_failure(now)
    gate.shared.rejection_log.note(gate.rejections, explain(rejected), now)
    return rejected

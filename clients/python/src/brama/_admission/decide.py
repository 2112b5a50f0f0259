"""Admits or rejects one call, or says how long it must wait for that decision.

The client decides from memory, by the circuit's view. Some calls must wait first: for the first
view, for the end of a hold, or for a permit. A wait takes at most a second by default, and only a
part of the call's deadline. For example, a call with a deadline in 200 ms waits for at most 20 ms
for a view, and 50 ms for a permit. Only a sibling can wait longer. After each wait, the checks
begin again.

Terms:

- The *gate* is all that one process knows about one circuit. It admits or rejects its calls.
- A *view* is the cluster's message about one circuit: whether to admit calls, and when to report
  them.
- A *ticket* is the record of an admission, with which the end of the call is counted.
- A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
  cluster's permission for one probe.
- A *sibling* is a call that begins together with a probe, and may have to wait for it. It is
  *overdue* when it has waited too long. A few overdue siblings pass without a permit.
- A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
  enough to open the circuit.
- The *offline breaker* is a circuit breaker in this process. It decides while the cluster cannot,
  and during a suspension, in which the cluster stops this client alone.
- A *mode* is an operator's order, such as `forced_open`. A *heard* mode comes from a node without a
  quorum, which is a node that is cut off from the majority.
- A *ramp* admits a rising share of the calls after the circuit has closed.
- *Shedding* is how an adaptive circuit rejects calls without opening: it admits only a share of
  them, or limits how many run at a time.
- A *slot* is the place of one running call under the limit of an adaptive circuit. An *inner* call
  begins inside another call of the same circuit, and shares the slot of that outer call.

`decide` takes the lock of the client. The other functions need it held. See "Decide" and "Waits" in
docs/internals/protocol.md.
"""

from math import inf

from .._errors import Rejected, explain
from .gate import Gate
from .load import SHARED_SLOT
from .offline_breaker import OfflineBreaker
from .probes import Probes
from .ticket import OVERDUE, UNCOUNTED, Caller, Running, Ticket

# The seconds to retry of a rejection that has no better time.
_RETRY_SOON = 0.1
# If a probe of the offline breaker takes this long, another call may probe.
_OFFLINE_PROBE_SECONDS = 30


def decide(gate: Gate, caller: Caller, call: Running) -> Ticket | float:
    """A ticket, or the time until which the caller waits for a change. Raises `Rejected`.

    The numbers are those of the protocol's list.
    """
    # 1. Inside a probe. Only the guard knows the outer calls, so it admits such a call itself.
    shared, state = gate.shared, gate.state
    with shared.lock:
        now = shared.wake_time()
        if now >= gate.timers.next_at:
            gate.check(now)
        # 2. View, or a mode that was heard without a quorum.
        if now < (until := awaits_view(gate, caller, now)):
            return until
        # 3. Offline breaker. It takes over a hold at once if no node can answer.
        if (hold := state.hold) and shared.nodes.down:
            hold.until = now
        if breaker := state.offline_breaker(now):
            return _decide_offline(gate, breaker, call, caller, now)
        view = state.view
        # 4. Hold.
        if hold:
            if now < caller.until:
                return min(caller.until, hold.until)
            raise _reject(gate, view.state, hold.reason, _RETRY_SOON, now, "hold")
        # 5. Open.
        if view.admit == "none":
            cause = "forced" if view.mode_until else ""
            wait = view.retry_at - now if now < view.retry_at else _advise(gate, now)
            raise _reject(gate, view.state, view.reason, wait, now, cause)
        # 6. Half-open.
        if view.admit == "ask":
            return _decide_probe(gate, call, caller, now)
        # 7. Shedding and limit. An inner call passes.
        if call.cohort is SHARED_SLOT and view.shed_share is not None:
            return state.ticket
        if view.limit is not None:
            if not gate.load.admits(now):
                raise _shed(gate, now)
            call.cohort = gate.load.begin()  # Under the lock, so no other thread takes the slot.
        elif view.shed_share is not None:
            if view.shed_share < 1 and shared.random() >= view.shed_share:
                raise _shed(gate, now)
        # 8. Ramp, only without shedding.
        elif (share := view.admitted_share(now)) < 1 and shared.random() >= share:
            raise _reject(gate, view.state, "the circuit has just closed", _RETRY_SOON, now, "ramp")
        # 9. Admit.
        return state.ticket


def awaits_view(gate: Gate, caller: Caller, now: float) -> float:
    """Returns until when a call waits for a view, or minus infinity if it does not wait.

    A circuit that the cluster does not have is registered here. If the wait ends without a view, a
    heard mode takes effect.
    """
    shared, state, registration = gate.shared, gate.state, gate.registration
    if now >= state.offline_at:
        return -inf
    if state.view.missing:
        registration.register(now)
    if (asked_at := registration.asked_at) is None:
        return -inf
    has_mode = state.heard and now < state.heard.mode_until
    if not (shared.nodes.down or (has_mode and registration.tried.issuperset(shared.nodes.all()))):
        search_at = shared.on_wait(min(caller.until - caller.began, caller.view_seconds), now)
        if now < (until := min(caller.until, asked_at + caller.view_seconds)):
            return min(until, search_at)
    state.obey_newest_mode(now)
    return -inf


def _decide_probe(gate: Gate, call: Running, caller: Caller, now: float) -> Ticket | float:
    """Decides about a call of a half-open circuit, which needs a permit of the cluster."""
    shared, state, until = gate.shared, gate.state, caller.permit_until
    probes, pause = state.probes, gate.permits.ask_at - now
    if grant := gate.permits.take():
        return probes.begin(grant, call, caller, now)
    if probes.siblings_wait:  # After its wait for a probe, a call has new time for a permit.
        until = max(until, min(caller.probe_until, probes.answered_at + until - caller.began))
    if pause <= 0 and not shared.nodes.down and (now < until or not gate.waiters):
        shared.work_queue.acquire(gate.key)
        if now < until:
            return until
    until = -inf if shared.nodes.down else min(caller.probe_until, state.offline_at)
    return _without_probe_slot(gate, probes, call, caller, until, state.view.reason, pause, now)


def _decide_offline(
    gate: Gate, breaker: OfflineBreaker, call: Running, caller: Caller, now: float
) -> Ticket | float:
    """Decides by the offline breaker, or as the setting `on_unreachable` says."""
    shared, state = gate.shared, gate.state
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

    A sibling waits until `until` at most, or passes when it is overdue. Other calls are rejected,
    with a time to retry of at least `wait`.
    """
    if probes.admits_all():
        return UNCOUNTED
    if now < until and probes.delays(caller):
        call.waited_for_probe = True
        if now < caller.overdue_at:
            return min(until, caller.overdue_at)
        return OVERDUE if probes.passes_overdue(caller) else until
    if caller.cannot_wait and probes.passes_overdue(caller):
        return OVERDUE
    probes.on_rejection(call, now)
    raise _reject(gate, gate.state.name_at(now), reason, max(wait, _advise(gate, now)), now)


def _advise(gate: Gate, now: float) -> float:
    return gate.state.advice.give(gate.shared.random(), now)


def _shed(gate: Gate, now: float) -> Rejected:
    view = gate.state.view
    wait = gate.backlog.add(view, gate.shared.random(), now)
    return _reject(gate, view.state, view.shed_failure, wait or _RETRY_SOON, now, "shedding")


def _reject(gate: Gate, state: str, reason: str | None, wait: float, now: float, cause: str = "") -> Rejected:
    """Counts a rejection, and returns its exception.

    `wait` is the seconds to retry. `cause` is empty if the state is the cause. While the offline
    breaker decides for a client with a cluster, the cause becomes "offline" or "suspended".
    """
    gate.recorder.count_rejection(now)
    gate.readiness.on_rejection(wait, gate.watched, now)
    if cause not in ("forced", "ramp", "shedding"):
        gate.state.own_breaker.add(1, False, gate.state.view.offline, now)
    if gate.state.breaker and not gate.shared.standalone:
        cause = "suspended" if gate.state.suspended else "offline"
    rejected = Rejected(str(gate), state, reason, max(wait, 0) if wait < inf else None)
    rejected._cause = cause
    if cause == "shedding":
        rejected._shedding = gate.state.view.shed_reason
    elif cause == "ramp":
        gate.shared.work_queue.check(gate.key, gate.state.view.ramp_until)
    gate.shared.rejection_log.note(gate.rejections, explain(rejected), now)
    return rejected

"""Admits or rejects one call, or says how long it must wait for that decision.

See "Decide" in docs/internals/protocol.md. `decide` and `reject_again` take the client's lock,
and the other functions need it.
"""

from math import inf

from .._errors import Rejected, explain
from .gate import Gate
from .offline_breaker import OfflineBreaker
from .probes import Probes
from .ticket import OVERDUE, UNCOUNTED, Caller, Refusal, Running, Ticket

# A rejected call is told to try again after this many seconds if no better time is known.
_RETRY_SOON = 0.1
# If a probe of the offline breaker takes this long, another call may probe.
_OFFLINE_PROBE_SECONDS = 30


def decide(gate: Gate, caller: Caller, call: Running) -> Ticket | float:
    """Returns the ticket of an admitted call, or raises `Rejected`.

    For a call that must wait, it returns the time at which to ask again at the latest. The checks
    have the same numbers in all clients.
    """
    # 1. Inside a probe. The guard has checked that, because only it knows the outer calls.
    shared, state = gate.shared, gate.state
    with shared.lock:
        now = shared.wake_time()
        # A running call that has become slow or timed out can change this decision.
        if now >= gate.timers.next_at:
            gate.check(now)
        # 2. View.
        if now < (until := awaits_view(gate, caller, now)):
            return until
        # 3. Offline breaker. If no node can be reached, a hold cannot get its answer.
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
            # The open period can be over before the half-open view arrives.
            wait = view.retry_at - now if now < view.retry_at else _retry_delay(gate, now)
            if gate.watched and gate.is_settled():
                until = min(view.retry_at, state.unanswered_at, gate.timers.next_at)
                gate.refusal = Refusal(view.state, view.reason, cause, view.retry_at, until)
            raise _reject(gate, view.state, view.reason, wait, now, cause)
        # 6. Half-open.
        if view.admit == "ask":
            return _decide_probe(gate, call, caller, now)
        # 9. Throttle. It is checked here, because a call that passes the limit has taken a slot.
        _obey_throttle(gate, call, now)
        # 7. Shedding and its limit. An inner call passes with its outer call.
        if call.is_inner and view.shed_share is not None:
            return state.ticket
        if view.limit is not None:
            if not gate.load.admits(now):
                raise _shed(gate, now)
            gate.load.slots[call] = None  # Under the lock, so no other thread takes the slot.
        elif view.shed_share is not None:
            if view.shed_share < 1 and shared.random() >= view.shed_share:
                raise _shed(gate, now)
        # 8. Ramp.
        elif (share := view.admitted_share(now)) < 1 and shared.random() >= share:
            raise _reject(gate, view.state, "the circuit has just closed", _RETRY_SOON, now, "ramp")
        # 10. Admit.
        return state.ticket


def reject_again(gate: Gate, refusal: Refusal, now: float) -> Rejected:
    """Repeats `gate.refusal`. Its first rejection has told the log, and none begins a backoff."""
    with gate.shared.lock:
        rejected = _count(gate, refusal.state, refusal.reason, refusal.retry_at - now, now, refusal.cause)
    if now >= gate.shared.rejection_log.due_at:
        gate.shared.log_rejections()
    return rejected


def awaits_view(gate: Gate, caller: Caller, now: float) -> float:
    """Returns until when a call waits for a view, or minus infinity if it does not wait.

    This also asks the cluster to register a missing circuit. If the wait ends without a view, a
    last known mode takes effect.
    """
    shared, state, registration = gate.shared, gate.state, gate.registration
    if now >= state.offline_at:
        return -inf
    if state.view.missing:
        registration.register(now)
    if (asked_at := registration.asked_at) is None:
        return -inf
    has_mode = state.last_known_mode and now < state.last_known_mode.mode_until
    # Waiting is useless if no node can be reached. It is also useless if there is a last known mode
    # and all nodes have been asked for a view.
    if not (shared.nodes.down or (has_mode and registration.tried.issuperset(shared.nodes.all()))):
        # The call must tell the background threads again at `search_at`.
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
    # A call without time to wait asks too, so that the next call can use the permit.
    if pause <= 0 and not shared.nodes.down and (now < until or not gate.waiters):
        shared.work_queue.acquire(gate.key)
        if now < until:
            return until
    until = -inf if shared.nodes.down else min(caller.probe_until, state.offline_at)
    return _without_probe_slot(gate, probes, call, caller, until, state.view.reason, pause, now)


def _decide_offline(
    gate: Gate, breaker: OfflineBreaker, call: Running, caller: Caller, now: float
) -> Ticket | float:
    """Decides by the setting `on_unreachable`, and by default by the offline breaker."""
    shared, state = gate.shared, gate.state
    # While only the requests for permits get no answer, the client keeps asking.
    if max(state.unanswered_at, gate.permits.ask_at) <= now < state.offline_at:
        shared.work_queue.acquire(gate.key)  # The call does not wait for the answer.
    if (choice := state.offline_choice()) == "reject":
        raise _reject(gate, "open", "the cluster does not decide about this circuit now", 1, now)
    if choice == "allow" or breaker.state_at(now) == "closed":
        _obey_throttle(gate, call, now)
        return state.ticket
    if breaker.state == "open":
        raise _reject(gate, "open", breaker.reason, breaker.retry_at - now, now)
    if breaker.probe:
        return _without_probe_slot(
            gate, breaker.probes, call, caller, caller.probe_until, breaker.reason, 0, now
        )
    # This probe has no permit, so the cluster counts it only in the totals.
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

    A sibling waits until `until` at most. A rejected call is told at least `wait` seconds.
    """
    if probes.admits_all():
        return UNCOUNTED
    if now < until and probes.delays(caller):
        call.waited_for_probe = True
        if now < caller.overdue_at:
            return min(until, caller.overdue_at)
        return OVERDUE if probes.passes_overdue(caller) else until
    # A sibling whose wait would block an event loop is overdue at once.
    if caller.cannot_wait and probes.passes_overdue(caller):
        return OVERDUE
    probes.on_rejection(call, now)
    raise _reject(gate, gate.state.name_at(now), reason, max(wait, _retry_delay(gate, now)), now)


def _obey_throttle(gate: Gate, call: Running, now: float) -> None:
    """Rejects the call if it must not be the next one. An inner call passes with its outer call."""
    if gate.throttles(now) and not call.is_inner:
        throttle = gate.unanswered.throttle
        if wait := throttle.wait(now):
            raise _reject(gate, "closed", None, wait, now, "unanswered")
        throttle.admitted_at = now


def _retry_delay(gate: Gate, now: float) -> float:
    return gate.state.retry_delay.next(gate.shared.random(), now)


def _shed(gate: Gate, now: float) -> Rejected:
    view = gate.state.view
    wait = gate.backlog.add(view, gate.shared.random(), now)
    return _reject(gate, view.state, view.shed_failure, wait or _RETRY_SOON, now, "shedding")


def _count(gate: Gate, state: str, reason: str | None, wait: float, now: float, cause: str) -> Rejected:
    """Counts a rejection, and returns its exception. `cause` is empty if the state is the cause."""
    gate.recorder.count_rejection(now)
    if cause not in ("forced", "ramp", "shedding", "unanswered"):
        gate.state.shadow_breaker.add(1, False, gate.state.view.offline, now)
    rejected = Rejected(gate.label, state, reason, wait if wait < inf else None)
    rejected._cause = cause
    return rejected


def _reject(gate: Gate, state: str, reason: str | None, wait: float, now: float, cause: str = "") -> Rejected:
    """Like `_count`. It also tells the consumers and the log."""
    gate.readiness.on_rejection(wait, gate.watched, now)
    rejected = _count(gate, state, reason, max(wait, 0), now, cause)
    if gate.state.breaker and not gate.shared.standalone and cause != "unanswered":
        rejected._cause = "suspended" if gate.state.suspended else "offline"
        rejected._shedding = gate.state.suspension_message if gate.state.suspended else None
    elif cause == "shedding":
        rejected._shedding, rejected.shedding_cause = gate.state.view.shed_reason, gate.state.view.shed_cause
    elif cause == "ramp":
        # No view announces the end of a ramp, which the log must tell.
        gate.shared.work_queue.check(gate.key, gate.state.view.ramp_until)
    gate.rejections.failure = gate.recorder.recent_failure(now)
    gate.shared.rejection_log.note(gate.rejections, explain(rejected), now)
    return rejected

"""Decides about the calls of one circuit in one process: "Decide" in docs/internals/protocol.md.

`decide`, `is_probing`, `end`, `fail_quietly` and `succeed` take the lock of the client. All else
needs it held.
"""

import os
from collections.abc import Callable
from math import inf

from ._backlog import Backlog
from ._breaker import Breaker
from ._errors import Rejected, explain
from ._failure import TIMEOUT
from ._half_open import HalfOpen
from ._json import Json, key_of
from ._load import SHARED_PLACE
from ._outcomes import Kind
from ._permits import Permits
from ._policy import offline_view
from ._reason import Failure
from ._recorder import Recorder
from ._registration import Registration
from ._rejection_log import Rejections
from ._shared import Shared
from ._standing import Standing
from ._ticket import OVERDUE, UNCOUNTED, Patience, Running, Ticket
from ._timers import Timers
from ._view import Reporting, View

_RETRY_SOON = 0.1
_OFFLINE_PROBE_SECONDS = 30
# The pause between requests for a permit while the circuit is offline for lack of answers.
_UNANSWERED_PAUSE = 1


class Gate:
    def __init__(self, shared: Shared, name: Json, declared: Json) -> None:
        self.shared, self.name, self.key = shared, name, key_of(name)
        self.registration = Registration(shared, name, declared)
        own = offline_view(self.registration.policy, {}, shared.standalone)
        self.standing = Standing(shared, name, View(own, shared.now()))
        self.recorder = Recorder(shared, self.key, self.standing, self.registration)
        self.load = self.recorder.load
        self.permits = Permits(shared, self.key, self.recorder)
        self.timers = Timers(shared, self.key, self.recorder)
        # Whether nothing must be started for a call: a thread keeps the view current, or none can.
        self.watched = shared.standalone
        # The ticket of all calls, if they need no decision.
        self.fast: Ticket | None = None
        self.waiters: set[Callable[[], None]] = set()
        self._rejections = Rejections(str(self))
        self._backlog = Backlog()

    def __str__(self) -> str:
        return " / ".join(self.name.values())

    # Admission

    def decide(self, patience: Patience, call: Running) -> Ticket | float:
        """A ticket, or the time until which the caller waits for a change. Raises `Rejected`."""
        shared, standing = self.shared, self.standing
        with shared.lock:
            now = shared.wake_time()
            if now >= self.timers.next_at:
                self.check(now)
            if now < (until := self.awaits_view(patience, now)):
                return until
            if (hold := standing.hold) and shared.nodes.down:
                hold.until = now
            if breaker := standing.local_breaker(now):
                return self._decide_locally(breaker, call, patience, now)
            view = standing.view
            if hold:
                if now < patience.until:
                    return min(patience.until, hold.until)
                raise self._reject(view.state, hold.reason, _RETRY_SOON, now, "hold")
            if view.admit == "none":
                cause = "forced" if view.mode_until else ""
                wait = view.retry_at - now if now < view.retry_at else self._advise(now)
                raise self._reject(view.state, view.reason, wait, now, cause)
            if view.admit == "ask":
                return self._decide_probe(call, patience, now)
            if call.cohort is SHARED_PLACE and view.shed_share is not None:
                return standing.ticket
            if view.limit is not None:
                if not self.load.admits(now):
                    raise self._shed(now)
                call.cohort = self.load.begin()  # Under the lock, so no other thread takes it.
            elif (share := view.admitted_share(now)) < 1 and shared.random() >= share:
                if view.shed_share is not None:
                    raise self._shed(now)
                raise self._reject(view.state, "the circuit has just closed", _RETRY_SOON, now, "ramp")
            return standing.ticket

    def delays_siblings(self) -> bool:
        return (self.standing.breaker or self.standing).half_open.delays_siblings()

    def is_probing(self) -> bool:
        with self.shared.lock:
            return (self.standing.breaker or self.standing).half_open.is_probing()

    def awaits_view(self, patience: Patience, now: float) -> float:
        """The time until which a call waits for a view, before it asks again."""
        shared, standing, registration = self.shared, self.standing, self.registration
        if now >= standing.offline_at:
            return -inf
        if standing.view.missing:
            registration.register(now)
        if (asked_at := registration.asked_at) is None:
            return -inf
        has_mode = standing.doubtful and now < standing.doubtful.mode_until
        if not (shared.nodes.down or (has_mode and registration.tried.issuperset(shared.nodes.all()))):
            search_at = shared.on_wait(min(patience.until - patience.began, patience.view_seconds), now)
            if now < (until := min(patience.until, asked_at + patience.view_seconds)):
                return min(until, search_at)
        standing.obey_newest_mode(now)
        return -inf

    def _decide_probe(self, call: Running, patience: Patience, now: float) -> Ticket | float:
        shared, standing, until = self.shared, self.standing, patience.permit_until
        half_open, pause = standing.half_open, self.permits.ask_at - now
        if grant := self.permits.take():
            return half_open.begin(grant, call, patience, now)
        if half_open.siblings_wait:  # After its wait for a probe, a call has new time for a permit.
            until = max(until, min(patience.probe_until, half_open.answered_at + until - patience.began))
        if pause <= 0 and not shared.nodes.down and (now < until or not self.waiters):
            shared.agenda.acquire(self.key)
            if now < until:
                return until
        until = -inf if shared.nodes.down else min(patience.probe_until, standing.offline_at)
        return self._without_place(half_open, call, patience, until, standing.view.reason, pause, now)

    def _decide_locally(
        self, breaker: Breaker, call: Running, patience: Patience, now: float
    ) -> Ticket | float:
        shared, standing = self.shared, self.standing
        if max(standing.unanswered_at, self.permits.ask_at) <= now < standing.offline_at:
            shared.agenda.acquire(self.key)  # The call does not wait for the answer.
        if (choice := self._offline_choice()) == "reject":
            raise self._reject("open", "the cluster does not decide about this circuit now", 1, now)
        if choice == "allow" or breaker.state_at(now) == "closed":
            return standing.ticket
        if breaker.state == "open":
            raise self._reject("open", breaker.reason, breaker.retry_at - now, now)
        if breaker.probe:
            return self._without_place(
                breaker.half_open, call, patience, patience.probe_until, breaker.reason, 0, now
            )
        ticket = Ticket(0, "", probe=True)
        breaker.probe, breaker.retry_at = ticket, now + _OFFLINE_PROBE_SECONDS
        return breaker.half_open.begin(ticket, call, patience, now)

    def _offline_choice(self) -> str:
        alone = self.standing.suspended or self.shared.alone
        return "local" if alone else self.shared.settings.on_unreachable

    def _without_place(
        self,
        half_open: HalfOpen,
        call: Running,
        patience: Patience,
        until: float,
        reason: str | None,
        wait: float,
        now: float,
    ) -> Ticket | float:
        """Decides about a call that cannot be a probe now."""
        if half_open.admits_all():
            return UNCOUNTED
        if now < until and half_open.delays(patience):
            call.waited_for_probe = True
            if now < patience.overdue_at:
                return min(until, patience.overdue_at)
            return OVERDUE if half_open.passes_overdue(patience) else until
        if patience.cannot_wait and half_open.passes_overdue(patience):
            return OVERDUE
        half_open.on_rejection(call, now)
        raise self._reject(self.standing.state(now), reason, max(wait, self._advise(now)), now)

    def _advise(self, now: float) -> float:
        return self.standing.advice.give(self.shared.random(), now)

    def _shed(self, now: float) -> Rejected:
        view = self.standing.view
        wait = self._backlog.add(view, self.shared.random(), now)
        return self._reject(view.state, view.shed_failure, wait or _RETRY_SOON, now, "shedding")

    def _reject(self, state: str, reason: str | None, wait: float, now: float, cause: str = "") -> Rejected:
        """`cause` is that of a rejection by the view, unless it is the state."""
        self.recorder.count_rejection(now)
        if cause not in ("forced", "ramp", "shedding"):
            self.standing.own.add(1, False, self.standing.view.offline, now)
        if self.standing.breaker and not self.shared.standalone:
            cause = "suspended" if self.standing.suspended else "offline"
        rejected = Rejected(str(self), state, reason, max(wait, 0) if wait < inf else None)
        rejected._cause = cause
        if cause == "shedding":
            rejected._shedding = self.standing.view.shed_reason
        elif cause == "ramp":
            self.shared.agenda.check(self.key, self.standing.view.ramp_until)
        self.shared.rejection_log.note(self._rejections, explain(rejected), now)
        return rejected

    # The end of a call

    def succeed(self, call: Running) -> None:
        shared = self.shared
        draw = shared.random()
        with shared.lock:
            timed = call.timed
            if (
                not (timed and call.has_passed_a_limit(shared.now()))
                and call.began >= shared.ticker.resumed_at
                and self.recorder.count_quietly(call.ticket, draw)
            ):
                call.counted = "successes"
                if timed:
                    self.timers.remove(call)
                return
        self.end(call, "successes", None, draw)

    def fail_quietly(self, ticket: Ticket, began: float, failure: Failure, draw: float) -> bool:
        """Counts the failure of a call that is not timed, if it changes nothing."""
        shared, ticker = self.shared, self.shared.ticker
        if shared.pid != os.getpid():
            return False
        with shared.lock:
            streak, now = self.recorder.streak, shared.now()
            return (
                streak is not None
                and ticket is streak.ticket
                and ticker.resumed_at <= began
                and now < ticker.trusted_until
                and not (failure.error_class == TIMEOUT and ticker.stalled(began, now, None, 0))
                and not (failure.types and self.recorder.class_of(failure) != failure.error_class)
                and streak.add_failure(failure, draw, began, now)
            )

    def end(self, call: Running, kind: Kind, failure: Failure | None, draw: float) -> None:
        """Counts the end of a call, unless it has counted.

        `draw` is random, and picks the call. A call has one draw on all its paths: the fast paths
        decline a picked call, so a second draw would pick it with the probability share * share.
        """
        if self.shared.pid != os.getpid():
            return  # The call began before a fork, and the parent reports it.
        if failure and not (call.timed or call.counted or call.lender):
            # Only the general path knows the waits of a call, and the stalls of its event loop.
            excusable = failure.error_class == TIMEOUT and (call.waited or call.loop)
            if not excusable and self.fail_quietly(call.ticket, call.began, failure, draw):
                call.counted = kind
                return
        with self.shared.lock:
            now = self.shared.wake_time()
            self.recorder.settle(now)
            if failure:
                call.fail_at = inf  # Its own failure says more.
            if not call.counted:
                self.timers.check(call, now)
            if not call.counted:
                self.recorder.count_end(call, kind, failure, draw, now)
            self.timers.remove(call)
            self.refresh(now)
            if call.half_open:
                call.half_open.on_end(call, now)
                self.changed()
            if failure and self.fast:
                self.recorder.begin_streak(call, failure)
        self.shared.log_rejections()

    def check(self, now: float) -> float:
        """Does what has become due without a call. Returns when to check again."""
        self.recorder.settle(now)
        self.timers.check_all(now)
        if now >= self.permits.return_at:
            self.permits.give_back(now)
        self.refresh(now)
        return min(self.timers.next_at, self.permits.return_at, self.recorder.check(now))

    def refresh(self, now: float) -> None:
        """Opens or closes the fast path."""
        shared, standing = self.shared, self.standing
        breaker, view = standing.local_breaker(now), standing.view
        if breaker:
            decides = shared.standalone or (not shared.alone and shared.settings.on_unreachable != "reject")
            steady = decides and now >= standing.offline_at and breaker.state == "closed"
        else:
            settled = standing.offline_at == inf and self.registration.asked_at is None and not standing.hold
            admits_all = view.admit == "all" and view.limit is None and view.admitted_share(now) >= 1
            steady = settled and admits_all and not view.only_mode
        self.fast = standing.ticket if steady and self.watched else None
        self.recorder.allow_quiet(steady)
        if self._rejections.cause:
            self._note_end_of_rejections(breaker, now)

    def _note_end_of_rejections(self, breaker: Breaker | None, now: float) -> None:
        view = self.standing.view
        if breaker:
            choice = self._offline_choice()
            admits_all = choice == "allow" or (choice == "local" and breaker.state == "closed")
        else:
            is_limited = view.limit is not None or view.shed_share is not None or now < view.ramp_until
            admits_all = view.admit == "all" and not (is_limited or self.standing.hold)
            if now < view.ramp_until:  # No view announces its end.
                self.shared.agenda.check(self.key, view.ramp_until)
        if admits_all:
            self.shared.rejection_log.note(self._rejections, None, now)

    def changed(self) -> None:
        self.refresh(self.shared.now())
        for wake in tuple(self.waiters):
            wake()

    # News from the threads

    def wanted(self) -> Json:
        """The entry of `circuits` in a Sync."""
        wanted = self.registration.wanted(self.standing.view)
        if self.standing.doubtful or self.recorder.recovery.has_news():
            wanted["tag"] = ""  # Both wait for a view, also for one that has not changed.
        return wanted

    def on_reported(self, permit: str = "") -> None:
        if permit:
            self.standing.half_open.on_answer(permit, now := self.shared.now())
            if self.standing.half_open.siblings_wait:
                self.permits.ask_at = now  # The place of that probe is free.
            self.changed()
        if self.standing.hold and self.standing.hold.sent:
            self.standing.end_hold()
            self.changed()

    def on_refused(self) -> None:
        self.registration.on_refused(self.shared.now())
        self.changed()

    def on_view(self, message: Json, streamed: bool) -> None:
        shared, standing, now = self.shared, self.standing, self.shared.now()
        self.recorder.settle(now)
        view = View(message, now)
        if view.missing:
            own = offline_view(self.registration.policy, message.get("offline", {}))
            view = View(message | own, now)
        if "report" in message and (streamed or not standing.streamed):
            standing.report, standing.streamed = Reporting(message["report"]), streamed
            self.recorder.report_next_success |= standing.report.next_success
            shared.agenda.report_within(standing.report.every, now)
        if view.revision >= standing.view.revision:
            if renewed := standing.replace_view(view):
                self.recorder.begin_generation()
                self.permits.give_back(now)
            if renewed or view.mode_until:
                # Otherwise all clients of a large fleet would ask for a permit at once.
                self.permits.ask_at = now + shared.random() * shared.patience
            self.registration.on_view(view, bool(message.get("unregistered")), now)
            self.load.follow(view.limit, now)
            standing.obey(message.get("suspension", {}), now)
            if now < standing.unanswered_at:
                self._on_online()
        if "error" in message:
            self.on_refused()
        elif view.missing and not self.registration.seen:
            self.registration.register(now)
        self.changed()

    def on_doubtful_view(self, message: Json) -> None:
        """Takes a view without a quorum."""
        now = self.shared.now()
        self.standing.note_doubtful(View(message, now), now)
        self.changed()

    def _on_online(self) -> None:
        if self.recorder.recovery.on_online(self.standing.view):
            self.shared.agenda.hurry(self.key)

    def on_permit(self, grant: Ticket | None, pause: float = 0) -> None:
        now = self.shared.now()
        self.permits.ask_at, self.standing.unanswered_at = now + pause, inf
        self._on_online()
        if grant:
            self.permits.keep(grant, now)
            if grant.generation != self.standing.view.generation:
                self.permits.give_back(now)
        self.changed()

    def on_no_answer(self, asked_at: float, pause: float) -> None:
        """A request for a permit has been neither granted nor refused."""
        standing, now = self.standing, self.shared.now()
        if standing.view.admit == "ask" and standing.unanswered_at == inf:
            standing.unanswered_at = asked_at + self.shared.settings.unreachable_after
        self.permits.ask_at = now + (_UNANSWERED_PAUSE if now >= standing.unanswered_at else pause)
        self.changed()

    def set_offline_at(self, at: float) -> None:
        if at != self.standing.offline_at:
            self.standing.offline_at = at
            self.standing.streamed &= at == inf
            self.changed()

    def distrust_view(self) -> None:
        """Makes calls wait for a new view."""
        self.standing.view.tag, self.standing.streamed = "", False
        self.registration.ask(self.shared.now())
        self.changed()

    def on_new_cluster(self) -> None:
        self.recorder.settle(self.shared.now())
        self.recorder.outcomes.expire(inf)
        self.recorder.recovery.clear()
        self.registration.start_over()
        self.standing.view.tag = ""
        self.standing.view.revision = self.standing.last_suspension = 0

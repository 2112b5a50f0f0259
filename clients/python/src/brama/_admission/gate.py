"""All that one process knows about one circuit.

See "Gates and views" in docs/internals/protocol.md.

Most calls change no decision, and take shortcuts: `fast` and `plain` have their ticket, so they
skip `decide`, and `Recorder` counts them quietly. While the circuit is open, `refusal` skips
`decide`.

`is_probing`, `allow_plain_calls`, `end`, `on_item` and `on_answer` take the client's lock.
`delays_siblings` and `note_nesting` need no lock. The other methods need it.
"""

from collections.abc import Callable, Iterator
from itertools import repeat
from math import inf
from weakref import WeakSet

from .._base.wire import Json, key_of
from .._outcome.failure import TIMEOUT
from .._outcome.verdict import Failure, Kind
from .backlog import Backlog
from .offline_breaker import OfflineBreaker
from .permits import Permits
from .readiness import Readiness
from .recorder.recorder import Recorder
from .registration import Registration
from .rejection_log import Rejections
from .shared import Shared
from .state import State
from .throttle import Throttle
from .ticket import Refusal, Running, Ticket
from .timers import Timers
from .view import Reporting, View, offline_view

# The seconds between requests for a permit, while they get no answer.
_UNANSWERED_PAUSE = 1
_NO_TICKETS: Iterator[Ticket] = iter(())


class Gate:
    def __init__(self, shared: Shared, name: Json, declared: Json) -> None:
        """`name` names the circuit. `declared` is the program's registration, with the policy."""
        self.shared, self.name, self.key = shared, name, key_of(name)
        self.label = " / ".join(name.values())
        self.registration = Registration(shared, name, declared)
        # Until the first view comes, the circuit has only the rules of its declared policy.
        own = offline_view(self.registration.policy, {}, shared.standalone)
        self.state = State(shared, name, View(own, shared.now()))
        self.recorder = Recorder(shared, self.key, self.state, self.registration)
        self.load = self.recorder.load
        self.permits = Permits(shared, self.key, self.recorder)
        self.timers = Timers(shared, self.key, self.recorder)
        # Whether the view stays current without calls. A standalone client needs no view.
        self.watched = shared.standalone
        # The ticket of the fast path, or None while calls must ask `decide`. `refresh` sets it.
        self.fast: Ticket | None = None
        # Gives that ticket to the next calls, which need not mark their context. Each step of the
        # iterator is atomic, so they need no lock. `refresh` empties it.
        self.plain = _NO_TICKETS
        # The last rejection, if `decide` would repeat it. `refresh` drops it.
        self.refusal: Refusal | None = None
        # The functions that wake the calls which wait for a decision.
        self.waiters: set[Callable[[], None]] = set()
        self.rejections = Rejections(self.label)
        self.backlog, self.unanswered = Backlog(), self.recorder.unanswered
        # The client keeps the gate while the program has a handle of it, as each running call does.
        self.handles = WeakSet[object]()
        self.readiness = Readiness(shared, self.state, self.registration)

    def __str__(self) -> str:
        return self.label

    def is_idle(self, now: float) -> bool:
        """Whether the client loses nothing that matters if it forgets the gate."""
        breaker, work_queue = self.state.breaker, self.shared.work_queue
        return (
            not self.handles
            and (self.shared.alone or self.recorder.is_idle())
            and not (breaker and breaker.state == "open" and now < breaker.retry_at)
            and not (self.state.hold or self.permits.return_at < inf)
            and not (self.key in work_queue.views or self.key in work_queue.permits)
        )

    def delays_siblings(self) -> bool:
        """Whether the siblings of a running probe, or of the next one, must wait for it."""
        return (self.state.breaker or self.state).probes.delays_siblings()

    def is_probing(self) -> bool:
        with self.shared.lock:
            return (self.state.breaker or self.state).probes.is_probing()

    # The end of a call

    def on_answer(self) -> None:
        """Follows a success, a failure or the first item of a stream."""
        unanswered = self.unanswered
        unanswered.has_answer = True
        if unanswered.cancelled:
            with self.shared.lock:
                unanswered.cancelled, unanswered.throttle = 0, Throttle()
                self.refresh(self.shared.now())

    def on_item(self, call: Running) -> None:
        """Follows the first item of a stream, and each later one while it `must_flow`."""
        if not self.shared.is_own[0]:
            return
        with self.shared.lock:
            now = self.shared.wake_time()
            if not self.recorder.streams.counts_item(call, now):
                return
            self.recorder.settle(now)
            self.recorder.count_end(call, "successes", None, self.shared.random(), now, is_early=True)
            self.refresh(now)
            if call.probes:
                call.probes.on_end(call, now)
                self.changed()
            if call.counted == "successes":
                if call.ticket.probe:  # Its end still counts, but a permit has only one outcome.
                    call.ticket = Ticket(call.ticket.generation, call.ticket.cluster)
                call.counted, call.counted_early, call.must_flow = None, True, False
        self.shared.log_rejections()

    def throttles(self, now: float) -> bool:
        """Whether the throttle decides about the calls."""
        is_allowed = self.shared.settings.on_unreachable == "allow" or now < self.state.view.mode_until
        return self.unanswered.throttle.is_on and not is_allowed

    def _end_quietly(
        self, call: Running, kind: Kind, failure: Failure | None, draw: float, now: float
    ) -> bool:
        """Counts a call on a fast path if it changes no decision, and returns whether it did."""
        recorder, stalls = self.recorder, self.shared.stalls
        is_late = now >= call.fail_at or now >= call.slow_at or call.was_slow or call.counted
        if is_late or call.began < stalls.resumed_at or call.first_item_at is not None:
            return False
        # Only the general path knows client errors, tells an outer call, excuses a timeout by lost
        # time, and gives a failure the class of its type.
        if failure:
            failure.duration = now - call.began
            is_special: object = (
                call.slot_owner
                or now >= stalls.trusted_until
                or (failure.error_class == TIMEOUT and call.lost_its_time(stalls, now))
                or (failure.types and recorder.class_of(failure) != failure.error_class)
            )
        else:
            is_special = kind != "successes" or call.client_error or call.unrun
        return not is_special and recorder.count_quietly(call.ticket, failure, draw, now)

    def end(self, call: Running, kind: Kind, failure: Failure | None, draw: float) -> None:
        """Counts the end of a call, unless the call has been counted already.

        `draw` is the random number that samples the call. After a try on a quiet path, it must be
        the same number. Otherwise a share of 0.1 would sample only 0.01 of the calls.
        """
        if not self.shared.is_own[0]:
            return  # The call began before a fork, and the parent reports it.
        with self.shared.lock:
            call.ended, now, shown = True, self.shared.now(), kind
            if kind == "successes":
                # It does not show that the dependency works if it is late, refused or never ran.
                shown = call.counted or ("ignored" if call.client_error or call.unrun else kind)
            self.load.end(call, call.latency(now), shown, failure)
            # An old stream that ends well does not show that new calls get answers.
            if failure or (kind != "ignored" and call.first_item_at is None):
                self.on_answer()
            elif not call.has_delivered:
                self.unanswered.on_no_answer(call, now)
            if self._end_quietly(call, kind, failure, draw, now):
                call.counted = kind
                return
            now = self.shared.wake_time()
            # First move the quietly counted calls into the next report, so that the order is kept.
            self.recorder.settle(now)
            if failure:
                call.fail_at = inf  # The call's own error says more than a timeout would.
            if not call.counted:
                self.timers.check(call, now)
            if not call.counted:
                self.recorder.count_end(call, kind, failure, draw, now)
            self.refresh(now)
            # Other calls can be waiting for the end of this probe.
            if call.probes:
                call.probes.on_end(call, now)
                self.changed()
            if failure and self.fast:
                self.recorder.begin_streak(call, failure)
        self.shared.log_rejections()

    def check(self, now: float) -> float:
        """Does the work that time alone causes, and returns when to call this method again."""
        self.recorder.settle(now)
        self.load.expire(now)
        self.timers.check_all(now)
        if now >= self.permits.return_at:
            self.permits.give_back(now)
        self.refresh(now)
        return min(self.timers.next_at, self.permits.return_at, self.recorder.rate_alarm.check(now))

    def refresh(self, now: float) -> None:
        """Turns the fast path and quiet counting on if all calls are admitted, and else off."""
        shared, state = self.shared, self.state
        breaker, view = state.offline_breaker(now), state.view
        # `steady` says that every call is admitted, and no check of `decide` can change that.
        if breaker:
            decides = shared.standalone or (not shared.alone and shared.settings.on_unreachable != "reject")
            steady = decides and now >= state.offline_at and breaker.state == "closed"
        else:
            admits_all = view.admit == "all" and view.limit is None and view.admitted_share(now) >= 1
            steady = admits_all and self.is_settled()
        steady = steady and not self.throttles(now)
        self.fast = state.ticket if steady and self.watched else None
        self.plain, self.refusal = _NO_TICKETS, None
        self.recorder.allow_quiet(steady)
        if self.rejections.cause:
            self._note_end_of_rejections(breaker, now)

    def allow_plain_calls(self) -> None:
        """Follows the start of a call that has found `plain` empty. It takes the client's lock."""
        with self.shared.lock:
            view, report = self.state.view, self.state.report
            # A plain call does not check whether it is slow, or the last one before a report.
            if self.fast and not (view.sheds or view.slow or report.every_calls < inf):
                count = self.load.gap_after_mark() if report.load else self.recorder.capacity
                self.plain = repeat(self.fast, count)

    def note_nesting(self) -> None:
        """Makes all later calls mark their context, because a call has found an outer one."""
        self.load.nests, self.plain = True, _NO_TICKETS

    def rest(self) -> None:
        """Leaves the busy circuits. The fast paths end, because they would not add it again."""
        self.shared.work_queue.busy.discard(self.key)
        self.plain = _NO_TICKETS
        self.recorder.allow_quiet(False)
        if self.recorder.has_news():  # A call has begun meanwhile.
            self.shared.work_queue.busy.add(self.key)

    def is_settled(self) -> bool:
        """Whether a node works, and no call waits for it, so that the view alone can decide."""
        state = self.state
        waits = self.registration.asked_at is not None or state.hold
        return state.offline_at == inf and not (waits or state.view.only_mode)

    def _note_end_of_rejections(self, breaker: OfflineBreaker | None, now: float) -> None:
        """Tells the log if the circuit, which has rejected calls, admits all of them again."""
        view = self.state.view
        if breaker:
            choice = self.state.offline_choice()
            admits_all = choice == "allow" or (choice == "local" and breaker.state == "closed")
        else:
            is_limited = view.sheds or now < view.ramp_until
            admits_all = view.admit == "all" and not (is_limited or self.state.hold)
            if now < view.ramp_until:  # No view announces the end of a ramp.
                self.shared.work_queue.check(self.key, view.ramp_until)
        if admits_all and not self.throttles(now):
            self.shared.rejection_log.note(self.rejections, None, now)

    def changed(self) -> None:
        """Updates the fast path, and wakes all that wait for a change of the circuit."""
        self.refresh(self.shared.now())
        for wake in tuple(self.waiters):
            wake()
        self.readiness.on_change()

    # News from the background threads

    def wanted(self) -> Json:
        """Returns this circuit's entry for a Sync, the request that reports and reads views."""
        wanted = self.registration.wanted(self.state.view)
        # An empty tag always gets the view, and only a view ends a last known mode.
        if self.state.last_known_mode:
            wanted["tag"] = ""
        return wanted

    def on_reported(self, permit: str = "") -> None:
        """Handles the answer to a report. `permit` is that of a probe in the report."""
        if permit:
            self.state.probes.on_answer(permit, now := self.shared.now())
            if self.state.probes.siblings_wait:
                self.permits.ask_at = now  # That probe has ended, so a permit may be free.
            self.changed()
        if self.state.hold and self.state.hold.sent:
            self.state.end_hold()
            self.changed()

    def on_refused(self) -> None:
        self.registration.on_refused(self.shared.now())
        self.changed()

    def on_view(self, message: Json, streamed: bool) -> None:
        """Applies a view, unless a newer one is known."""
        shared, state, now = self.shared, self.state, self.shared.now()
        self.recorder.settle(now)
        view = View(message, now)
        if view.missing:
            own = offline_view(self.registration.policy, message.get("offline", {}))
            view = View(message | own, now)
        # Only a stream can ask for the next success, so other answers do not replace its rules.
        if "report" in message and (streamed or not state.streamed):
            state.report, state.streamed = Reporting(message["report"]), streamed
            self.recorder.report_next_success |= state.report.next_success
            shared.work_queue.set_interval(self.key, state.report.every, now)
        if view.revision >= state.view.revision:
            if renewed := state.replace_view(view):
                self.recorder.begin_generation()
                self.permits.give_back(now)
            if renewed or view.mode_until:
                # Otherwise all clients of a large fleet would ask for a permit at once.
                self.permits.ask_at = now + shared.random() * shared.extra_time
            self.registration.on_view(view, bool(message.get("unregistered")), now)
            self.load.follow(view, now)
            state.obey(message.get("suspension", {}), now)
        # A missing circuit that this client has seen before is registered by its next call.
        if "error" in message:
            self.on_refused()
        elif view.missing and not self.registration.seen:
            self.registration.register(now)
        self.changed()

    def on_view_without_quorum(self, message: Json) -> None:
        """Takes a view from a node without a quorum. Only its mode is used."""
        now = self.shared.now()
        self.state.note_mode(View(message, now), now)
        self.changed()

    def on_permit(self, grant: Ticket | None, pause: float = 0) -> None:
        """`grant` is None for a refusal. The client does not ask again for `pause` seconds."""
        now = self.shared.now()
        self.permits.ask_at, self.state.unanswered_at = now + pause, inf
        if grant:
            self.permits.keep(grant, now)
            if grant.generation != self.state.view.generation:
                self.permits.give_back(now)
        self.changed()

    def on_no_answer(self, asked_at: float, pause: float) -> None:
        """Handles a request for a permit that was neither granted nor refused."""
        state, now = self.state, self.shared.now()
        if state.view.admit == "ask" and state.unanswered_at == inf:
            state.unanswered_at = asked_at + self.shared.settings.unreachable_after
        self.permits.ask_at = now + (_UNANSWERED_PAUSE if now >= state.unanswered_at else pause)
        self.changed()

    def set_offline_at(self, at: float) -> None:
        """Sets the time from which the client is offline. It is infinite while a node works."""
        if at != self.state.offline_at:
            self.state.offline_at = at
            # Without a working node, no stream supplies the rules for reports any more.
            self.state.streamed &= at == inf
            self.changed()

    def distrust_view(self) -> None:
        """Makes calls wait for a new view, because the known one can be out of date."""
        self.state.view.tag, self.state.streamed = "", False
        self.registration.ask(self.shared.now())
        self.changed()

    def on_new_cluster(self) -> None:
        """Forgets the revisions and generations of a cluster that a restore has replaced."""
        self.recorder.settle(self.shared.now())
        # The waiting outcomes count only in the new cluster's statistics, and change no state.
        self.recorder.buffer.expire(inf)
        self.registration.start_over()
        self.state.view.tag = ""
        self.state.view.revision = self.state.last_suspension = 0

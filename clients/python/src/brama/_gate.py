"""Decides about the calls of one circuit in one process: "Decide" in docs/protocol.md.

`admit`, `admit_async`, `succeed` and `end` take the lock of the runtime. All else needs it held.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from time import monotonic
from typing import TYPE_CHECKING

from ._breaker import Breaker
from ._errors import Rejected
from ._failure import Failure
from ._outcomes import Item, Kind, Outcomes
from ._policy import offline_view
from ._transport import Json
from ._view import Reporting, View, seconds

if TYPE_CHECKING:
    from ._runtime import Runtime

_RETRY_SOON = 0.1
_OFFLINE_PROBE_SECONDS = 30
_REGISTER_PAUSE = 10


@dataclass(eq=False, slots=True)
class Ticket:
    """An admitted call. Calls that are neither probes nor timed share one."""

    generation: int | None
    cluster: str
    permit: str = ""
    slow_at: float = inf
    was_slow: bool = False


@dataclass(slots=True)
class Run:
    """Consecutive failures of this process that count for one rule."""

    began: float
    failures: int = 0
    unpicked: int = 0


class Gate:
    def __init__(self, runtime: Runtime, name: Json, registration: Json) -> None:
        self.runtime, self.name, self.registration = runtime, name, registration
        self.view = View(offline_view(registration["policy"], {}), monotonic())
        self.report = Reporting({})
        self.outcomes = Outcomes()
        self.breaker: Breaker | None = None
        self.runs: dict[str, Run] = {}
        self.streamed = False
        self.offline_at = inf
        self.waiters: set[Callable[[], None]] = set()
        self._ticket = Ticket(None, "")
        self._timed: dict[Ticket, None] = {}
        self._report_next_success = False
        self._recovered_at = -inf
        # Registration.
        self.seen = 0
        self.unregistered = False
        self._register_at = self._await_view_until = 0.0
        # Holds, suspensions and probes.
        self._hold_until = inf
        self._hold_reason: str | None = None
        self._hold_sent = self._suspended = False
        self._last_suspension = 0
        self._grant: Ticket | None = None
        self._ask_at = 0.0
        # The fast path; see `refresh`.
        self.fast: Ticket | None = None
        self._quiet: Ticket | None = None
        self._successes = 0
        self._room = self._share = 0.0

    # Admission

    def admit(self) -> Ticket:
        """Raises `Rejected`. Waits for at most `acquire_timeout`."""
        with self.runtime.lock:
            if self._quiet:  # The call only needs timing.
                return self._start(self._quiet, monotonic())
        deadline = monotonic() + self.runtime.settings.acquire_timeout
        if isinstance(answer := self._decide(deadline), Ticket):
            return answer
        changed = threading.Event()
        with self._waiting(changed.set):
            while not isinstance(answer := self._decide(deadline), Ticket):
                changed.wait(answer - monotonic())
                changed.clear()
        return answer

    async def admit_async(self) -> Ticket:
        deadline = monotonic() + self.runtime.settings.acquire_timeout
        if isinstance(answer := self._decide(deadline), Ticket):
            return answer
        import asyncio  # Programs without it start faster.

        loop, changed = asyncio.get_running_loop(), asyncio.Event()

        def wake() -> None:
            with suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(changed.set)

        with self._waiting(wake):
            while not isinstance(answer := self._decide(deadline), Ticket):
                timer = loop.call_later(answer - monotonic(), changed.set)
                await changed.wait()
                timer.cancel()
                changed.clear()
        return answer

    @contextmanager
    def _waiting(self, wake: Callable[[], None]) -> Iterator[None]:
        try:
            with self.runtime.lock:
                self.waiters.add(wake)
            yield
        finally:
            with self.runtime.lock:
                self.waiters.discard(wake)
                self._return_unused_permit()

    def _decide(self, deadline: float) -> Ticket | float:
        """A ticket, or the time until which the caller waits for a change."""
        with self.runtime.lock:
            now, view = monotonic(), self.view
            if view.missing and now < self.offline_at:
                self.register(now)
                if now < (until := min(deadline, self._await_view_until)):
                    return until
            if breaker := self.local_breaker(now):
                return self._decide_locally(breaker, now)
            if self._hold_until < inf:
                if now < deadline:
                    return min(deadline, self._hold_until)
                raise self._reject(view.state, self._hold_reason, _RETRY_SOON)
            if view.admit == "none":
                raise self._reject(view.state, view.reason, view.retry_at - now)
            if view.admit == "ask":
                return self._decide_probe(deadline, now)
            if now < view.ramp_until and self.runtime.random() >= view.admitted_share(now):
                raise self._reject(view.state, "the circuit has just closed", _RETRY_SOON)
            return self._start(self._ticket, now)

    def _decide_probe(self, deadline: float, now: float) -> Ticket | float:
        if grant := self._grant:
            self._grant = None
            self.changed()
            return self._start(grant, now)
        if not self._ask_at <= now < deadline:
            raise self._reject(self.view.state, self.view.reason, max(self._ask_at - now, _RETRY_SOON))
        if self.waiters:
            self.runtime.requester.acquire(self)
        return deadline

    def _decide_locally(self, breaker: Breaker, now: float) -> Ticket:
        choice = "local" if self._suspended or self.runtime.alone else self.runtime.settings.on_unreachable
        if choice == "reject":
            raise self._reject("open", "the cluster does not decide about this circuit now", 1)
        if choice == "allow" or breaker.state_at(now) == "closed":
            return self._start(self._ticket, now)
        if breaker.state == "open" or breaker.probe:
            wait = _RETRY_SOON if breaker.probe else breaker.retry_at - now
            raise self._reject(breaker.state, breaker.reason, wait)
        ticket = self._start(Ticket(0, ""), now)
        breaker.probe, breaker.retry_at = ticket, now + _OFFLINE_PROBE_SECONDS
        return ticket

    def local_breaker(self, now: float) -> Breaker | None:
        """The breaker of this process, if it decides now."""
        view = self.view
        offline = now >= self.offline_at and now >= view.mode_until
        if not (offline or view.missing or self._suspended or now >= self._hold_until):
            self.breaker = None
        elif not self.breaker:
            self.breaker = Breaker(partial(self.runtime.announce, self.name))
            if self._hold_until < inf:
                self.breaker.enter("open", self._hold_reason, now + view.offline.open)
            elif view.admit in ("none", "ask") and not view.mode_until:
                self.breaker.enter("open", view.reason, view.retry_at if view.admit == "none" else now)
        return self.breaker

    def _start(self, ticket: Ticket, now: float) -> Ticket:
        if self.view.slow:
            ticket = Ticket(ticket.generation, ticket.cluster, ticket.permit, now + self.view.slow)
            self._timed[ticket] = None
            self.runtime.reporter.check_slow_calls(self, ticket.slow_at)
        return ticket

    def _reject(self, state: str, reason: str | None, wait: float) -> Rejected:
        self.outcomes.old.add("rejected")
        return Rejected(str(self), state, reason, max(wait, 0) if wait < inf else None)

    # Outcomes

    def succeed(self, ticket: Ticket) -> None:
        runtime = self.runtime
        draw = runtime.random()
        with runtime.lock:
            if ticket.slow_at < inf and monotonic() < ticket.slow_at and self._is_ordinary(ticket):
                del self._timed[ticket]
                ticket = self._ticket
            if ticket is self._quiet and draw >= self._share and self._successes < self._room:
                self._successes += 1
            else:
                self.end(ticket, "successes", draw=draw)

    def _is_ordinary(self, ticket: Ticket) -> bool:
        current = self._ticket
        same = ticket.generation == current.generation and ticket.cluster == current.cluster
        return same and not ticket.permit

    def end(
        self, ticket: Ticket, kind: Kind, failure: Failure | None = None, draw: float | None = None
    ) -> None:
        """Counts the end of a call. It is picked if the random `draw` is below the share."""
        if self.runtime.pid != os.getpid():
            return  # The call began before a fork, and the parent reports it.
        with self.runtime.lock:
            now = monotonic()
            self.settle(now)
            if now >= ticket.slow_at and not ticket.was_slow:
                self._count_slow(ticket, now)
            self._timed.pop(ticket, None)
            if kind == "ignored" or (failure and failure.error_class in self.view.ignored):
                if self.breaker and self.breaker.probe is ticket:
                    self.breaker.probe = None
                if not ticket.was_slow:
                    self._record(ticket, "ignored", now)
            elif not (ticket.was_slow and ticket.permit):
                self._count_result(ticket, failure, self.runtime.random() if draw is None else draw, now)
            self.refresh(now)

    def _count_result(self, ticket: Ticket, failure: Failure | None, draw: float, now: float) -> None:
        report, reporter = self.report, self.runtime.reporter
        kind: Kind = "failures" if failure else "successes"
        share = self._share * (report.failure_factor if failure else 1)
        picked = report.share is None or draw < share or bool(ticket.permit)
        item = self._record(ticket, kind, now, failure)
        item.picked.add(kind, int(picked))
        if failure and failure.retry_after_ms and report.retry_after:
            item.complete = True
            reporter.hurry(self)
        breaker = self.local_breaker(now)
        if breaker and breaker.probe is ticket:
            self._end_local_probe(breaker, failure, now)
        if not (self._is_ordinary(ticket) or (ticket.generation is None and not ticket.permit)):
            return
        if report.failures if failure else self._report_next_success:
            reporter.hurry(self)
        elif picked and report.share is not None:
            reporter.hurry(self, can_wait=True)
        if failure:
            self._report_next_success |= report.failures and report.share is None
            self._extend_run(item, failure, picked, now)
        else:
            self._report_next_success = False
            self.runs.clear()
        rules = self.view.offline
        if breaker and breaker.state == "closed" and rules.rate and breaker.reaches_rate(failure, rules, now):
            breaker.enter("open", failure.reason if failure else "too many calls fail", now + rules.open)

    def _rule(self, failure: Failure) -> str:
        return failure.error_class if failure.error_class in self.view.class_limits else ""

    def _extend_run(self, item: Item, failure: Failure, picked: bool, now: float) -> None:
        view, breaker, settings = self.view, self.breaker, self.runtime.settings
        rule = item.rule = self._rule(failure)
        run = self.runs.setdefault(rule, Run(now))
        run.failures += 1
        run.unpicked += not picked
        limit = view.class_limits.get(rule, view.offline.failures if breaker else view.hold_after)
        if run.failures < limit:
            return
        if breaker:
            if breaker.state == "closed":
                breaker.enter("open", failure.reason, now + view.offline.open)
        elif self._hold_until == inf:
            if now - run.began <= limit * self.report.burst:
                item.picked.add("failures", run.unpicked)
            self.runtime.reporter.hurry(self)
            if settings.on_unreachable == "allow":
                self.runs.clear()
            else:
                self._hold_until, self._hold_reason = now + settings.acquire_timeout, failure.reason

    def _end_local_probe(self, breaker: Breaker, failure: Failure | None, now: float) -> None:
        if failure:
            breaker.enter("open", failure.reason, now + self.view.offline.open)
        else:
            breaker.enter("closed")
            self.runs.clear()
            self._suspended, self._recovered_at = False, now

    def _record(
        self, ticket: Ticket, kind: Kind, now: float, failure: Failure | None = None, count: int = 1
    ) -> Item:
        runtime, outcomes = self.runtime, self.outcomes
        generation = ticket.generation if ticket.cluster in ("", runtime.cluster) else 0
        rule = self._rule(failure) if failure else None
        # Otherwise late calls between current ones would use up the items.
        late = generation is not None and generation < (self.view.generation or 1)
        if runtime.alone or (late and not ticket.permit and not (failure and failure.retry_after_ms)):
            item = outcomes.old
        else:
            item = outcomes.item_for(generation, ticket.permit, rule, now)
        item.add(kind, count, failure, ticket.was_slow)
        if ticket.permit:
            runtime.reporter.hurry(self)
        elif generation and generation == self.view.generation:
            period = outcomes.period
            period.add(kind, count, failure, ticket.was_slow)
            period.began = min(period.began, now)
            if period.summary.calls >= self.report.every_calls:
                runtime.reporter.hurry(self, regular=True)
        return item

    def count_slow_calls(self, now: float) -> float:
        """Counts the calls that have passed their limit. Returns when the next one does."""
        self.settle(now)
        for ticket in [ticket for ticket in self._timed if ticket.slow_at <= now]:
            self._count_slow(ticket, now)
        return min((ticket.slow_at for ticket in self._timed), default=inf)

    def _count_slow(self, ticket: Ticket, now: float) -> None:
        self._timed.pop(ticket, None)
        self._record(ticket, "slow", now)
        ticket.was_slow = True
        if self.report.slow_calls:
            self.runtime.reporter.hurry(self)

    def old_before(self, now: float) -> float:
        """Outcomes from before this time must not open the circuit."""
        interval = min(self.runtime.reporter.interval(), self.report.every)
        return max(self._recovered_at, now - max(self.view.offline.window, 2 * interval))

    def settle(self, now: float) -> None:
        """Moves the successes of the fast path into an item."""
        self.outcomes.expire(self.old_before(now))
        if count := self._successes:
            self._successes = 0
            item = self._record(self._ticket, "successes", now, count=count)
            item.picked.add("successes", count if self.report.share is None else 0)

    def refresh(self, now: float) -> None:
        """Sets `fast` if calls need no decision, and `_quiet` if successes only need counting."""
        view, breaker = self.view, self.local_breaker(now)
        if breaker:
            decides = self.runtime.alone or self.runtime.settings.on_unreachable != "reject"
            steady = decides and now >= self.offline_at and breaker.state == "closed"
        else:
            steady = view.admit == "all" and self.offline_at == self._hold_until == inf
        steady = steady and now >= view.ramp_until
        matters = self.runs or self._report_next_success or (breaker and view.offline.rate)
        self.fast = self._ticket if steady and not view.slow else None
        self._quiet = self._ticket if steady and not matters else None
        self._share = min(self.report.share or 0.0, self.runtime.max_share)
        # Without room, a report is due already.
        room = self.report.every_calls - self.outcomes.period.summary.calls
        self._room = room - 1 if room > 0 else inf

    def changed(self) -> None:
        self.refresh(monotonic())
        for wake in tuple(self.waiters):
            wake()

    # The cluster

    def take(self, regular: bool, now: float) -> list[tuple[float, Json]]:
        self.settle(now)
        self._hold_sent = self._hold_until < inf
        items = self.outcomes.take(self.report, self.view.generation, regular)
        self.refresh(now)
        return items

    def on_reported(self) -> None:
        if self._hold_sent:
            self._end_hold()
            self.changed()

    def _end_hold(self) -> None:
        self._hold_until, self._hold_sent = inf, False
        self.runs.clear()

    def wanted(self) -> Json:
        """The entry of `circuits` in a Sync."""
        wanted = {"name": self.name, "tag": "" if self.view.missing else self.view.tag, "seen": self.seen}
        if not self.unregistered and monotonic() >= self._register_at:
            wanted["register"] = self.registration
        return wanted

    def register(self, now: float) -> None:
        if not (self.unregistered or self._await_view_until or now < self._register_at):
            self._await_view_until = now + self.runtime.settings.acquire_timeout
            self.runtime.requester.register(self)

    def on_refused(self) -> None:
        self._register_at, self._await_view_until = monotonic() + _REGISTER_PAUSE, 0
        self.changed()

    def on_view(self, message: Json, streamed: bool) -> None:
        now = monotonic()
        self.settle(now)
        view = View(message, now)
        if view.missing:
            view = View(message | offline_view(self.registration["policy"], message.get("offline", {})), now)
        if "report" in message and (streamed or not self.streamed):
            self.report, self.streamed = Reporting(message["report"]), streamed
            self._report_next_success |= self.report.next_success
            self.runtime.reporter.report_within(self.report.every)
        if view.revision >= self.view.revision:
            self._replace_view(view)
            self.unregistered = view.missing and (self.unregistered or bool(message.get("unregistered")))
            if self.unregistered or not view.missing:
                self._register_at = self._await_view_until = 0
            self._obey(message.get("suspension", {}), now)
        if "error" in message:
            self.on_refused()
        self.changed()

    def _replace_view(self, view: View) -> None:
        ticket = Ticket(view.generation, "" if view.missing else self.runtime.cluster)
        if view.mode_until or not self._is_ordinary(ticket):
            self._end_hold()
            self.breaker, self._suspended = None, False
            # Otherwise all clients of a large fleet would ask for a permit at once.
            self._ask_at = monotonic() + self.runtime.random() * self.runtime.patience
        if not self._is_ordinary(ticket):
            self._ticket, self.outcomes.period = ticket, Item()
        self.view = view
        if not view.missing:
            self.seen = view.revision
        self._return_unused_permit()

    def _obey(self, suspension: Json, now: float) -> None:
        named = any(session in suspension.get("sessions", ()) for session in self.runtime.reporter.sessions)
        if named and suspension["revision"] != self._last_suspension:
            self._suspended, self._last_suspension = True, suspension["revision"]
            if breaker := self.local_breaker(now):
                until = now + seconds(suspension, "remaining_ms", inf)
                breaker.enter("open", suspension.get("reason"), until)

    def on_permit(self, grant: Ticket | None, pause: float = 0) -> None:
        self._grant, self._ask_at = grant, monotonic() + pause
        self._return_unused_permit()
        self.changed()

    def _return_unused_permit(self) -> None:
        grant = self._grant
        if grant and not (self.waiters and grant.generation == self.view.generation):
            self._grant = None
            if grant.permit:
                self.end(grant, "ignored")

    def on_new_cluster(self) -> None:
        self.settle(monotonic())
        self.outcomes.expire(inf)
        self.view.tag, self.unregistered = "", False
        self.view.revision = self.seen = self._last_suspension = 0

    def __str__(self) -> str:
        return " / ".join(self.name.values())

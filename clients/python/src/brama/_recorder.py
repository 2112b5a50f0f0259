"""Counts the calls of one circuit, and says when to report them.

See "Report" in docs/internals/protocol.md.

All methods need the lock of the client.
"""

from math import inf

from ._breaker import Breaker, Window
from ._failure import TIMEOUT
from ._json import Json, Key
from ._load import Load
from ._outcomes import FAILED, SUCCEEDED, Item, Kind, Outcomes
from ._reason import Failure
from ._recovery import Recovery
from ._registration import Registration
from ._shared import Shared
from ._standing import Hold, Run, Standing
from ._streak import Streak
from ._ticket import UNCOUNTED, Running, Ticket

_RATE_REPORT_GAP = 0.1
_MAX_STREAK = 4096


class Recorder:
    def __init__(self, shared: Shared, key: Key, standing: Standing, registration: Registration) -> None:
        self.outcomes = Outcomes()
        self.load = Load(shared)
        self.recovery = Recovery()
        self.report_next_success = False
        self._shared, self._key, self._standing, self._registration = shared, key, standing, registration
        self._recovered_at = -inf
        # Grows with each success, so that a call can tell whether another one has succeeded.
        self.success_mark = 0
        # The calls of the current generation. If they reach the rate, a report is owed.
        self._window = Window()
        self._rate_report_at = -inf
        self._owes_rate_report = False
        # The fast path; see `allow_quiet`.
        self._quiet: Ticket | None = None
        self._successes = 0
        self._room = self._share = 0.0
        # The fast path after a failure; see `begin_streak`.
        self.streak: Streak | None = None

    def count_quietly(self, ticket: Ticket, draw: float) -> bool:
        """Counts a success if it changes nothing. It is picked if `draw` is below the share."""
        self.success_mark += 1
        if ticket is self._quiet and draw >= self._share and self._successes < self._room:
            self._successes += 1
            return True
        return (streak := self.streak) is not None and ticket is streak.ticket and streak.add_success(draw)

    def is_idle(self) -> bool:
        """Whether a regular report would find nothing."""
        return not (self._successes or self.streak) and self.outcomes.is_empty()

    def allow_quiet(self, steady: bool) -> None:
        self._end_streak()
        standing, rules = self._standing, self._standing.view.offline
        matters = standing.runs or self.report_next_success or (standing.breaker and rules.rate)
        self._quiet = None
        if steady and not matters and not self._window.lacks_only_calls(rules):
            self._quiet = standing.ticket
        self._share = min(standing.report.share or 0.0, self._shared.max_share)
        # Without room, a report is due already.
        room = standing.report.every_calls - self.outcomes.period.summary.calls
        self._room = room - 1 if room > 0 else inf

    def begin_streak(self, call: Running, failure: Failure) -> None:
        """Opens the fast path of a steady circuit, after `count_end` has counted a failure."""
        standing, view, report = self._standing, self._standing.view, self._standing.report
        # That failure has asked for a report, unless the node only wants the next success.
        waits = self.report_next_success and not report.failures
        if call.ticket is not standing.ticket or call.was_slow or view.offline.rate or waits:
            return
        items = self.outcomes.items
        item = items[-1] if items and not self._shared.alone else self.outcomes.old
        if item.failure is failure and not item.complete:
            limit = self._limit(self._rule(failure))
            room = min(self._room, _MAX_STREAK)
            shares = self._share, self._share_of(failure)
            self.streak, self._quiet = Streak(standing, item, failure, limit, room, shares), None

    def _end_streak(self) -> None:
        """Moves the calls of the streak into its item."""
        streak, self.streak = self.streak, None
        if not (streak and streak.calls):
            return
        calls, item, report = bytes(streak.calls), streak.item, streak.report
        tallies = [item.summary, item.results, *([item.picked] if report.share is None else [])]
        if streak.ticket.generation:
            tallies += [self.outcomes.period.summary, self.outcomes.period.results]
        for tally in tallies:
            tally.extend(calls, streak.failure.error_class, report.order)
        item.failure = streak.failure
        item.facts.add(streak.failure, calls.count(FAILED))
        if streak.failed_at is not None and self.recovery.has_news():
            self.recovery.on_failure(streak.failed_at)
        self.recovery.on_successes(len(calls) - 1 - calls.rfind(FAILED))
        if SUCCEEDED in calls:
            self._standing.own.close()
        if failures := len(calls) - 1 - calls.rfind(SUCCEEDED):
            self._standing.own.add(failures, True, self._standing.view.offline, self._shared.now())
        self.report_next_success &= SUCCEEDED not in calls
        self.report_next_success |= calls[-1] == FAILED and report.failures and report.share is None

    def settle(self, now: float) -> None:
        """Moves the calls of the fast paths into an item."""
        self._end_streak()
        self.outcomes.expire(self.old_before(now))
        if count := self._successes:
            standing, self._successes = self._standing, 0
            item = self._record(standing.ticket, "successes", now, count=count)
            item.picked.add("successes", count if standing.report.share is None else 0)
            self.recovery.on_successes(count)
            self._window.add(count, 0, standing.view.offline, now)
            standing.own.close()

    def old_before(self, now: float) -> float:
        """Outcomes from before this time must not open the circuit."""
        interval = min(self._shared.report_interval(), self._standing.report.every)
        return max(self._recovered_at, now - max(self._standing.view.offline.window, 2 * interval))

    def begin_generation(self) -> None:
        self.outcomes.period, self._window = Item(), Window()

    def count_rejection(self, now: float) -> None:
        self._record(UNCOUNTED, "rejected", now)

    def count_slow(self, call: Running, now: float) -> None:
        self._record(call.ticket, "slow", now)
        call.was_slow = True
        if self._standing.report.slow_calls:
            self._shared.agenda.hurry(self._key)

    def return_permit(self, ticket: Ticket, now: float) -> None:
        self._record(ticket, "ignored", now)

    def count_end(self, call: Running, kind: Kind, failure: Failure | None, draw: float, now: float) -> None:
        standing, ticker = self._standing, self._shared.ticker
        if call.began < ticker.resumed_at:  # The process was paused during the call.
            if call.ticket.probe:
                kind, failure = "ignored", None
            else:
                call.ticket = UNCOUNTED
        if failure:
            excused = failure.error_class == TIMEOUT and call.lost_its_time(ticker, now)
            failure.error_class, failure.duration = self.class_of(failure), now - call.began
            if excused or standing.view.rule_of(failure.error_class) in standing.view.ignored:
                kind = "ignored"
        elif kind == "successes":
            self.success_mark += 1
        call.counted = kind
        if kind == "failures" and call.lender:
            call.lender.failures_inside += 1
        if kind == "ignored":
            if standing.breaker and standing.breaker.probe is call.ticket:
                standing.breaker.probe = None
            if not call.was_slow:
                self._record(call.ticket, "ignored", now)
        elif not (call.was_slow and call.ticket.permit):
            self._count_result(call, failure, draw, now)

    def class_of(self, failure: Failure) -> str:
        """A rule for the error's type comes first, unless its status or `timeout` is ignored."""
        view = self._standing.view
        for name in () if view.rule_of(failure.error_class) in view.ignored else failure.types:
            if name in view.class_limits or name in self._registration.classes:
                return name
        return failure.error_class

    def check(self, now: float) -> float:
        """Sends the report that a rate asks for, if it is due. Returns when to check again."""
        if self._owes_rate_report and now >= self._rate_report_at:
            self._owes_rate_report, self._rate_report_at = False, now + _RATE_REPORT_GAP
            self._shared.agenda.hurry(self._key, regular=True)
        return self._rate_report_at if self._owes_rate_report else inf

    def _count_result(self, call: Running, failure: Failure | None, draw: float, now: float) -> None:
        standing, agenda, ticket = self._standing, self._shared.agenda, call.ticket
        report = standing.report
        kind: Kind = "failures" if failure else "successes"
        picked = report.share is None or draw < self._share_of(failure) or bool(ticket.permit)
        item = self._record(ticket, kind, now, failure, was_slow=call.was_slow)
        item.picked.add(kind, int(picked))
        if failure and failure.retry_after_ms and report.retry_after:
            item.complete = True
            agenda.hurry(self._key)
        breaker = standing.local_breaker(now)
        offline = breaker and standing.is_offline(now) and not standing.suspended
        if failure:
            standing.own.add(1, True, standing.view.offline, now)
            if offline or self.recovery.has_news():
                self.recovery.on_failure(now)
        else:
            standing.own.close()
        if breaker and (breaker.probe is ticket or (not failure and ticket in breaker.half_open.probes)):
            self._end_local_probe(breaker, failure, now)
            if offline and not failure:
                self.recovery.probed_at = call.began
        if offline and not (failure or call.was_slow):
            self.recovery.on_successes(1)
        if not (standing.is_current(ticket) or (ticket.generation is None and not ticket.permit)):
            return
        if report.failures if failure else self.report_next_success:
            agenda.hurry(self._key)
        elif picked and report.share is not None:
            agenda.hurry(self._key, can_wait=True)
        if failure:
            self.report_next_success |= report.failures and report.share is None
            self._extend_run(item, failure, picked, now)
        else:
            self.report_next_success = False
            standing.runs.clear()
        if standing.view.offline.rate:
            self._count_for_rate(breaker, failure, now)

    def _share_of(self, failure: Failure | None) -> float:
        """The probability that a call with this end is picked."""
        report = self._standing.report
        return self._share * (report.failure_factor if failure else 1)

    def _count_for_rate(self, breaker: Breaker | None, failure: Failure | None, now: float) -> None:
        rules = self._standing.view.offline
        self._window.add(1, bool(failure), rules, now)
        if breaker and breaker.state == "closed":
            breaker.window.add(1, bool(failure), rules, now)
            if breaker.window.reaches(rules):
                breaker.enter("open", failure.reason if failure else "too many calls fail", now + rules.open)
        elif not breaker and self._standing.report.rates and self._window.reaches(rules):
            self._owes_rate_report = True
            self._shared.agenda.check(self._key, self.check(now))

    def _rule(self, failure: Failure) -> str:
        return self._standing.view.rule_of(failure.error_class)

    def _limit(self, rule: str) -> float:
        """The consecutive failures that open the breaker, or begin a hold."""
        view = self._standing.view
        return view.class_limits.get(
            rule, view.offline.failures if self._standing.breaker else view.hold_after
        )

    def _extend_run(self, item: Item, failure: Failure, picked: bool, now: float) -> None:
        standing, settings = self._standing, self._shared.settings
        view, breaker = standing.view, standing.breaker
        rule = item.rule = self._rule(failure)
        run = standing.runs.setdefault(rule, Run(now))
        run.failures += 1
        run.unpicked += not picked
        limit = self._limit(rule)
        if run.failures < limit:
            return
        if breaker:
            if breaker.state == "closed":
                breaker.enter("open", failure.reason, now + view.offline.open)
        elif not (standing.hold or view.only_mode):
            if now - run.began <= limit * standing.report.burst:
                item.picked.add("failures", run.unpicked)
            self._shared.agenda.hurry(self._key)
            if settings.on_unreachable == "allow":
                standing.runs.clear()
            else:
                standing.hold = Hold(now + settings.acquire_timeout, failure.reason)
                standing.own.open(view.offline, now)

    def _end_local_probe(self, breaker: Breaker, failure: Failure | None, now: float) -> None:
        standing, rules = self._standing, self._standing.view.offline
        if failure:
            until = standing.own.retry_at(rules, now) if breaker.inherited else now + rules.open
            breaker.enter("open", failure.reason, until)
        else:
            breaker.enter("closed")
            standing.runs.clear()
            standing.suspended, self._recovered_at = False, now

    def _record(
        self,
        ticket: Ticket,
        kind: Kind,
        now: float,
        failure: Failure | None = None,
        count: int = 1,
        was_slow: bool = False,
    ) -> Item:
        shared, outcomes, view = self._shared, self.outcomes, self._standing.view
        generation = ticket.generation if ticket.cluster in ("", shared.cluster) else 0
        # Otherwise late calls between current ones would use up the items.
        late = generation is not None and generation < (view.generation or 1)
        if shared.alone or (late and not ticket.permit and not (failure and failure.retry_after_ms)):
            item = outcomes.old
        else:
            rule = self._rule(failure) if failure else ""
            item = outcomes.item_for(generation, ticket.permit, failure, rule, now)
        item.add(kind, count, failure, was_slow)
        if failure:
            item.facts.add(failure, count)
        if shared.alone and not shared.standalone:
            shared.dropped += count
        elif ticket.permit:
            shared.agenda.hurry(self._key)
        elif generation and generation == view.generation:
            period = outcomes.period
            period.add(kind, count, failure, was_slow)
            period.began = min(period.began, now)
            if period.summary.calls >= self._standing.report.every_calls:
                shared.agenda.hurry(self._key, regular=True)
        return item

    def take(self, regular: bool, now: float) -> list[tuple[float, Json]]:
        """Removes all items, for a report. Each comes with the time of its first outcome."""
        standing = self._standing
        self.settle(now)
        if standing.hold:
            standing.hold.sent = True
        items = self.outcomes.take(standing.report, standing.view.generation, regular)
        if standing.report.load:
            for _, item in items:
                item["load"] = self.load.state(self._share, now)
        if recovery := self.recovery.take(now):
            items.append((now, recovery))
        return items

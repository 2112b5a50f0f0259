"""Counts the calls of one circuit, and says when to report them.

See "When to report" and "Hold" in docs/internals/mechanisms.md. It also opens and closes the
offline breaker. `settle` moves the quiet successes and the streak into items. Needs the client's
lock.
"""

from math import inf

from .._base.wire import Json, Key
from .._outcome.client_errors import is_client_error
from .._outcome.failure import TIMEOUT
from .._outcome.verdict import Failure, Kind
from .load import Load
from .offline_breaker import OfflineBreaker, Window
from .offline_calls import OfflineCalls
from .outcomes import FAILED, SUCCEEDED, Item, Outcomes
from .registration import Registration
from .shared import Shared
from .state import Hold, Run, State
from .streak import Streak
from .ticket import UNCOUNTED, Running, Ticket
from .unanswered import Unanswered

# The least seconds between two reports that this client's own failure rate causes.
_RATE_REPORT_GAP = 0.1
# The most calls that one streak stores.
_MAX_STREAK = 4096
# For so many seconds, the log names a failure beside the rejections that begin.
_RECENT_SECONDS = 60
# Of so many tests in a row that return a query which has not run, the last is a success.
_MAX_UNRUN = 3


class Recorder:
    def __init__(self, shared: Shared, key: Key, state: State, registration: Registration) -> None:
        self.outcomes = Outcomes()
        self.load = Load(shared)
        self.offline_calls = OfflineCalls()
        self.unanswered = Unanswered()
        # Whether the next success causes an early report.
        self.report_next_success = False
        self._shared, self._key, self._state, self._registration = shared, key, state, registration
        # When a probe of the offline breaker last succeeded. Earlier failures are out of date.
        self._recovered_at = -inf
        # This grows with each success, so that a call can tell whether another one has succeeded.
        self.success_mark = 0
        # The own rate. Reaching it causes a regular report, because only those count for rates.
        self._window = Window()
        self._rate_report_at = -inf
        self._owes_rate_report = False
        # The ticket whose successes are quiet, or None. `allow_quiet` sets it.
        self._quiet: Ticket | None = None
        # The quiet successes that are not in an item yet.
        self._successes = 0
        # The same for the rejections.
        self._rejections = 0
        # `_capacity` is how many successes may be quiet before a report is due. `_share` is the
        # fraction of the successes that are sampled.
        self._capacity = self._share = 0.0
        self.streak: Streak | None = None
        self._last_failure: Failure | None = None
        self._failed_at = -inf
        self._unrun = 0

    def recent_failure(self, now: float) -> Failure | None:
        return self._last_failure if now - self._failed_at <= _RECENT_SECONDS else None

    def count_quietly(self, ticket: Ticket, draw: float) -> bool:
        """Counts a success on a fast path, unless `draw` samples it. Returns whether it did."""
        self.success_mark += 1
        if ticket is self._quiet and draw >= self._share and self._successes < self._capacity:
            self._successes += 1
            return True
        return (streak := self.streak) is not None and ticket is streak.ticket and streak.add_success(draw)

    def is_idle(self) -> bool:
        """Whether a regular report would find nothing."""
        return not (self._successes or self._rejections or self.streak) and self.outcomes.is_empty()

    def has_news(self) -> bool:
        """Whether a regular report can find outcomes, or calls without an answer."""
        return bool(self.unanswered.running or self.unanswered.cancelled) or not self.is_idle()

    def allow_quiet(self, steady: bool) -> None:
        """Ends the streak, and decides whether the next successes can be quiet."""
        self._end_streak()
        state, rules = self._state, self._state.view.offline
        # A success cannot be quiet if it ends a run, must be reported at once, or counts for the
        # offline breaker's failure rate.
        matters = state.runs or self.report_next_success or (state.breaker and rules.rate)
        self._quiet = None
        if steady and not matters and not self._window.lacks_only_calls(rules):
            self._quiet = state.ticket
        self._share = min(state.report.share or 0.0, self._shared.max_share)
        # The call that reaches `every_calls` must not be quiet.
        capacity = state.report.every_calls - self.outcomes.period.summary.calls
        self._capacity = capacity - 1 if capacity > 0 else inf

    def begin_streak(self, call: Running, failure: Failure) -> None:
        """Tries to begin a streak, after `count_end` has counted a failure of a steady circuit."""
        state, view, report = self._state, self._state.view, self._state.report
        # A streak would hide a success that the view wants reported at once.
        waits = self.report_next_success and not report.failures
        if call.ticket is not state.ticket or call.was_slow or view.offline.rate or waits:
            return
        if self._is_spared(failure):  # A streak extends the run.
            return
        # The streak continues the item that has counted the failure.
        items = self.outcomes.items
        item = items[-1] if items and not self._shared.alone else self.outcomes.old
        if item.failure is failure and not item.complete:
            limit = self._limit(self._rule(failure))
            capacity = min(self._capacity, _MAX_STREAK)
            shares = self._share, self._share_of(failure)
            self.streak, self._quiet = Streak(state, item, failure, limit, capacity, shares), None

    def _end_streak(self) -> None:
        """Moves the calls of the streak into its item."""
        streak, self.streak = self.streak, None
        if not (streak and streak.calls):
            return
        calls, item, report = bytes(streak.calls), streak.item, streak.report
        # These are the tallies that the calls would have reached one by one.
        tallies = [item.summary, item.results, *([item.sampled] if report.share is None else [])]
        if streak.ticket.generation:
            tallies += [self.outcomes.period.summary, self.outcomes.period.results]
        for tally in tallies:
            tally.extend(calls, streak.failure.error_class, report.order)
        item.failure = streak.failure
        item.facts.add(streak.failure, calls.count(FAILED))
        if streak.failed_at is not None:
            self._last_failure, self._failed_at = streak.failure, streak.failed_at
            if self.offline_calls.has_news():
                self.offline_calls.on_failure(streak.failed_at)
        # Only the successes after the last failure count as a sign of recovery.
        self.offline_calls.on_successes(len(calls) - 1 - calls.rfind(FAILED))
        if SUCCEEDED in calls:
            self._state.shadow_breaker.close()
        if failures := len(calls) - 1 - calls.rfind(SUCCEEDED):
            self._state.shadow_breaker.add(failures, True, self._state.view.offline, self._shared.now())
        self.report_next_success &= SUCCEEDED not in calls
        self.report_next_success |= calls[-1] == FAILED and report.failures and report.share is None

    def settle(self, now: float) -> None:
        """Moves the calls of the fast paths into an item."""
        self._end_streak()
        self.outcomes.expire(self.old_before(now))
        if count := self._rejections:
            self._rejections = 0
            self._record(UNCOUNTED, "rejected", now, count=count)
        if count := self._successes:
            state, self._successes = self._state, 0
            item = self._record(state.ticket, "successes", now, count=count)
            item.sampled.add("successes", count if state.report.share is None else 0)
            self.offline_calls.on_successes(count)
            self._window.add(count, 0, state.view.offline, now)
            state.shadow_breaker.close()

    def old_before(self, now: float) -> float:
        """Returns the time before which outcomes are too old to change the circuit's state."""
        interval = min(self._shared.report_interval(), self._state.report.every)
        return max(self._recovered_at, now - max(self._state.view.offline.window, 2 * interval))

    def begin_generation(self) -> None:
        """Forgets the calls that count for a failure rate, because the generation has changed."""
        # `period` has the calls since the last regular report.
        self.outcomes.period, self._window = Item(), Window()

    def count_rejection(self, now: float) -> None:
        if self._shared.alone:  # No report would settle it.
            self._record(UNCOUNTED, "rejected", now)
        else:
            self._rejections += 1

    def count_slow(self, call: Running, now: float) -> None:
        self._record(call.ticket, "slow", now)
        call.was_slow = True
        if self._state.report.slow_calls:
            self._shared.work_queue.flush_early(self._key)

    def return_permit(self, ticket: Ticket, now: float) -> None:
        """Gives an unused permit back to the cluster, by reporting its probe as ignored."""
        self._record(ticket, "ignored", now)

    def kind_of_unrun(self, call: Running) -> Kind:
        """A query that has not run shows nothing, but must not hold a circuit down for ever."""
        if not (call.ticket.probe or self._state.view.down):
            return "ignored"
        self._unrun = (self._unrun + 1) % _MAX_UNRUN
        return "ignored" if self._unrun else "successes"

    def count_end(self, call: Running, kind: Kind, failure: Failure | None, draw: float, now: float) -> None:
        """Counts the end of a call. `draw` is random, from 0 to 1, and can sample it."""
        state, stalls = self._state, self._shared.stalls
        # After a pause during the call, its outcome says nothing about the dependency.
        if call.began < stalls.resumed_at:
            if call.ticket.probe:
                kind, failure = "ignored", None
            else:
                call.ticket = UNCOUNTED
        if failure:
            excused = failure.error_class == TIMEOUT and call.lost_its_time(stalls, now)
            failure.error_class, failure.duration = self.class_of(failure), now - call.began
            if excused or state.view.rule_of(failure.error_class) in state.view.ignored:
                kind = "ignored"
        elif kind == "successes":
            self.success_mark += 1
        call.counted = kind
        if not call.unrun:
            self._unrun = 0
        if kind == "failures" and call.slot_owner:
            call.slot_owner.failures_inside += 1
        if kind == "ignored":
            # An ignored probe of the offline breaker has shown nothing, so the next call may probe.
            if state.breaker and state.breaker.probe is call.ticket:
                state.breaker.probe = None
            if not call.was_slow:
                self._record(call.ticket, "ignored", now)
        # A slow probe with a permit was reported when it became slow, so its end does not count.
        elif not (call.was_slow and call.ticket.permit):
            self._count_result(call, failure, draw, now)

    def class_of(self, failure: Failure) -> str:
        """A rule for the error's type replaces the class, unless the policy ignores that class."""
        view = self._state.view
        for name in () if view.rule_of(failure.error_class) in view.ignored else failure.types:
            if name in view.class_limits or name in self._registration.classes:
                return name
        return failure.error_class

    def check(self, now: float) -> float:
        """Asks for the rate report if it is due. Returns when to check again."""
        if self._owes_rate_report and now >= self._rate_report_at:
            self._owes_rate_report, self._rate_report_at = False, now + _RATE_REPORT_GAP
            self._shared.work_queue.flush_early(self._key, regular=True)
        return self._rate_report_at if self._owes_rate_report else inf

    def _count_result(self, call: Running, failure: Failure | None, draw: float, now: float) -> None:
        """Counts a success or a failure, and asks for an early report if the view wants one."""
        state, work_queue, ticket = self._state, self._shared.work_queue, call.ticket
        report = state.report
        kind: Kind = "failures" if failure else "successes"
        sampled = report.share is None or draw < self._share_of(failure) or bool(ticket.permit)
        item = self._record(ticket, kind, now, failure, was_slow=call.was_slow)
        item.sampled.add(kind, int(sampled))
        if call.client_error and not failure:
            item.add_client_errors({call.client_error: 1})
        # An item states only its last failure's time to retry, so no outcome may follow.
        if failure and failure.retry_after_ms and report.retry_after:
            item.complete = True
            work_queue.flush_early(self._key)
        breaker = state.offline_breaker(now)
        # The cluster sees the calls of a suspension, so they need no later report.
        offline = breaker and state.is_offline(now) and not state.suspended
        # What counts against the dependency in this process.
        fault = None if failure and self._is_spared(failure) else failure
        if failure:
            self._last_failure, self._failed_at = failure, now
        if fault:
            state.shadow_breaker.add(1, True, state.view.offline, now)
            if offline or self.offline_calls.has_news():
                self.offline_calls.on_failure(now)
        elif not failure:
            state.shadow_breaker.close()
        # The success of a probe that was replaced closes the breaker too.
        if breaker and (breaker.probe is ticket or (not fault and ticket in breaker.probes.by_ticket)):
            self._end_offline_probe(breaker, fault, now)
            if offline and not fault:
                self.offline_calls.probed_at = call.began
        if offline and not (failure or call.was_slow):
            self.offline_calls.on_successes(1)
        # The rest applies only to ordinary calls of the current generation, and to those that were
        # admitted without a view.
        if not (state.is_current(ticket) or (ticket.generation is None and not ticket.permit)):
            return
        if report.failures if failure else self.report_next_success:
            work_queue.flush_early(self._key)
        elif sampled and report.share is not None:
            work_queue.flush_early(self._key, can_wait=True)
        if failure:
            # The cluster must learn at once when the failures end. With sampling, the sampled
            # successes tell it that.
            self.report_next_success |= report.failures and report.share is None
            item.rule = self._rule(failure)
            if not fault:
                return
            self._extend_run(item, fault, sampled, now)
        else:
            self.report_next_success = False
            state.runs.clear()
        if state.view.offline.rate:
            self._count_for_rate(breaker, failure, now)

    def _is_spared(self, failure: Failure) -> bool:
        """Whether it is a wrong request for which no user has a rule."""
        has_rule = self._state.view.has_own_rule(failure.error_class)
        return not (failure.retry_after_ms or has_rule) and is_client_error(failure.facts)

    def _share_of(self, failure: Failure | None) -> float:
        """The probability that a call with this end is sampled."""
        report = self._state.report
        return self._share * (report.failure_factor if failure else 1)

    def _count_for_rate(self, breaker: OfflineBreaker | None, failure: Failure | None, now: float) -> None:
        """Counts a call for the failure rate, which can open the breaker or cause a report."""
        rules = self._state.view.offline
        self._window.add(1, bool(failure), rules, now)
        if breaker and breaker.state == "closed":
            breaker.window.add(1, bool(failure), rules, now)
            if breaker.window.reaches(rules):
                breaker.enter("open", failure.reason if failure else "too many calls fail", now + rules.open)
        elif not breaker and self._state.report.rates and self._window.reaches(rules):
            self._owes_rate_report = True
            self._shared.work_queue.check(self._key, self.check(now))

    def _rule(self, failure: Failure) -> str:
        return self._state.view.rule_of(failure.error_class)

    def _limit(self, rule: str) -> float:
        """The length at which the run of this rule opens the offline breaker, or begins a hold."""
        view = self._state.view
        return view.class_limits.get(rule, view.offline.failures if self._state.breaker else view.hold_after)

    def _extend_run(self, item: Item, failure: Failure, sampled: bool, now: float) -> None:
        """Adds a failure to its run. A complete run opens the offline breaker, or begins a hold."""
        state, settings = self._state, self._shared.settings
        view, breaker = state.view, state.breaker
        rule = self._rule(failure)
        run = state.runs.setdefault(rule, Run(now))
        run.failures += 1
        run.unsampled += not sampled
        limit = self._limit(rule)
        if run.failures < limit:
            return
        if breaker:
            if breaker.state == "closed":
                breaker.enter("open", failure.reason, now + view.offline.open)
        # A last known mode overrules the run.
        elif not (state.hold or view.only_mode):
            if now - run.began <= limit * state.report.burst:
                # Failures that come this fast are no coincidence. So they all count as sampled, and
                # the cluster sees the whole run.
                item.sampled.add("failures", run.unsampled)
            self._shared.work_queue.flush_early(self._key)
            if settings.on_unreachable == "allow":
                state.runs.clear()
            else:
                state.hold = Hold(now + settings.acquire_timeout, failure.reason)
                state.shadow_breaker.open(view.offline, now)

    def _end_offline_probe(self, breaker: OfflineBreaker, failure: Failure | None, now: float) -> None:
        """Closes the offline breaker after its probe has succeeded, or else opens it again."""
        state, rules = self._state, self._state.view.offline
        if failure:
            until = state.shadow_breaker.retry_at(rules, now) if breaker.inherited else now + rules.open
            breaker.enter("open", failure.reason, until)
        else:
            breaker.enter("closed")
            state.runs.clear()
            state.suspended, self._recovered_at = False, now

    def _record(
        self,
        ticket: Ticket,
        kind: Kind,
        now: float,
        failure: Failure | None = None,
        count: int = 1,
        was_slow: bool = False,
    ) -> Item:
        """Adds an outcome to the item to which it belongs, and returns that item."""
        shared, outcomes, view = self._shared, self.outcomes, self._state.view
        # The generations of a replaced cluster mean nothing to the new one.
        generation = ticket.generation if ticket.cluster in ("", shared.cluster) else 0
        # Late calls share the item `old`. Otherwise each change between late and current calls
        # would begin a new item.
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
            shared.work_queue.flush_early(self._key)
        elif generation and generation == view.generation:
            period = outcomes.period
            # For a rate, a wrong request is a good call.
            if failure and self._is_spared(failure):
                kind, failure = "successes", None
            period.add(kind, count, failure, was_slow)
            period.began = min(period.began, now)
            if period.summary.calls >= self._state.report.every_calls:
                shared.work_queue.flush_early(self._key, regular=True)
        return item

    def take(self, regular: bool, now: float) -> list[tuple[float, Json]]:
        """Removes all items, for a report. Each comes with the time of its first outcome."""
        state = self._state
        self.settle(now)
        # The failures of the hold leave with this report, so its answer ends the hold.
        if state.hold:
            state.hold.sent = True
        items = self.outcomes.take(state.report, state.view.generation, regular)
        if state.report.load:
            for _, item in items:
                item["load"] = self.load.state(self._share, now)
        if offline_item := self.offline_calls.take(now):
            items.append((now, offline_item))
        if regular and (unanswered_item := self.unanswered.take(now)):
            items.append((now, unanswered_item))
        return items

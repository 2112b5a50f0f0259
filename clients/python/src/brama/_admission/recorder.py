"""Counts the calls of one circuit, and says when to report them.

A report for each call would overload the cluster, and a report each second would open a circuit
late. So most outcomes wait for a *regular* report, about once a second. An outcome that can change
a decision causes an *early* report. For example, 100 successes cause no request. The failure after
them is reported at once, together with them. So is the next success, because it ends the
consecutive failures.

The recorder also acts on this client's own failures: it begins a hold, and opens and closes the
offline breaker.

Most calls change no decision, so there are two *fast paths* for them. A *quiet* success only
increments a counter. After a failure, a *streak* stores one byte for each call. `settle` moves both
into items. They work only while the circuit is *steady*, which means that it admits all calls.

Terms:

- A *view* is the cluster's message about one circuit: whether to admit calls, and when to report
  them.
- A *generation* is a number that rises with each change of the circuit's state. A call belongs to
  the generation that has admitted it, and only calls of the current one can change the state.
- A *ticket* is the record of an admission, with which the end of the call is counted.
- An *item* is one entry of a report to the cluster. It sums up calls of one circuit and one
  generation.
- A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
  cluster's permission for one probe.
- A *run* is a sequence of consecutive failures of this client that one rule of the policy counts.
- A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
  enough to open the circuit.
- A *sampled* call is one of a random share that the client reports at once. In a large fleet, only
  these count for the rule about consecutive failures.
- The *offline breaker* is a circuit breaker in this process. It decides while the cluster cannot,
  and during a suspension, in which the cluster stops this client alone.
- The *own breaker* is a model that says when a breaker of this process alone would probe.
- A *stall* is a time in which the process did not run, as in a long garbage collection.

All methods need the lock of the client. See "When to report" in docs/internals/protocol.md.
"""

from math import inf

from .._base.wire import Json, Key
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

# The least seconds between two reports that this client's own failure rate causes.
_RATE_REPORT_GAP = 0.1
_MAX_STREAK = 4096


class Recorder:
    def __init__(self, shared: Shared, key: Key, state: State, registration: Registration) -> None:
        self.outcomes = Outcomes()
        self.load = Load(shared)
        self.offline_calls = OfflineCalls()
        self.report_next_success = False
        self._shared, self._key, self._state, self._registration = shared, key, state, registration
        # When a probe of the offline breaker last succeeded. Earlier failures are out of date.
        self._recovered_at = -inf
        # This grows with each success, so that a call can tell whether another one has succeeded.
        self.success_mark = 0
        # The recent calls of the current generation. If they reach the failure rate that opens the
        # circuit, the client owes the cluster a regular report.
        self._window = Window()
        self._rate_report_at = -inf
        self._owes_rate_report = False
        # The ticket whose successes are quiet, or None. `allow_quiet` sets it.
        self._quiet: Ticket | None = None
        self._successes = 0
        # How many successes may be quiet before a report is due, and the share of sampled ones.
        self._room = self._share = 0.0
        # The fast path after a failure; see `begin_streak`.
        self.streak: Streak | None = None

    def count_quietly(self, ticket: Ticket, draw: float) -> bool:
        """Counts a success on a fast path, and returns whether it did.

        `draw` is random, from 0 to 1. Below the share, the call is sampled and takes no fast path.
        """
        self.success_mark += 1
        if ticket is self._quiet and draw >= self._share and self._successes < self._room:
            self._successes += 1
            return True
        return (streak := self.streak) is not None and ticket is streak.ticket and streak.add_success(draw)

    def is_idle(self) -> bool:
        """Whether a regular report would find nothing."""
        return not (self._successes or self.streak) and self.outcomes.is_empty()

    def allow_quiet(self, steady: bool) -> None:
        """Ends the streak, and decides whether the next successes can be quiet."""
        self._end_streak()
        state, rules = self._state, self._state.view.offline
        matters = state.runs or self.report_next_success or (state.breaker and rules.rate)
        self._quiet = None
        if steady and not matters and not self._window.lacks_only_calls(rules):
            self._quiet = state.ticket
        self._share = min(state.report.share or 0.0, self._shared.max_share)
        # Without room, a report is due already.
        room = state.report.every_calls - self.outcomes.period.summary.calls
        self._room = room - 1 if room > 0 else inf

    def begin_streak(self, call: Running, failure: Failure) -> None:
        """Tries to begin a streak, after `count_end` has counted a failure of a steady circuit."""
        state, view, report = self._state, self._state.view, self._state.report
        # That failure has asked for a report, unless the node only wants the next success.
        waits = self.report_next_success and not report.failures
        if call.ticket is not state.ticket or call.was_slow or view.offline.rate or waits:
            return
        items = self.outcomes.items
        item = items[-1] if items and not self._shared.alone else self.outcomes.old
        if item.failure is failure and not item.complete:
            limit = self._limit(self._rule(failure))
            room = min(self._room, _MAX_STREAK)
            shares = self._share, self._share_of(failure)
            self.streak, self._quiet = Streak(state, item, failure, limit, room, shares), None

    def _end_streak(self) -> None:
        """Moves the calls of the streak into its item."""
        streak, self.streak = self.streak, None
        if not (streak and streak.calls):
            return
        calls, item, report = bytes(streak.calls), streak.item, streak.report
        tallies = [item.summary, item.results, *([item.sampled] if report.share is None else [])]
        if streak.ticket.generation:
            tallies += [self.outcomes.period.summary, self.outcomes.period.results]
        for tally in tallies:
            tally.extend(calls, streak.failure.error_class, report.order)
        item.failure = streak.failure
        item.facts.add(streak.failure, calls.count(FAILED))
        if streak.failed_at is not None and self.offline_calls.has_news():
            self.offline_calls.on_failure(streak.failed_at)
        self.offline_calls.on_successes(len(calls) - 1 - calls.rfind(FAILED))
        if SUCCEEDED in calls:
            self._state.own_breaker.close()
        if failures := len(calls) - 1 - calls.rfind(SUCCEEDED):
            self._state.own_breaker.add(failures, True, self._state.view.offline, self._shared.now())
        self.report_next_success &= SUCCEEDED not in calls
        self.report_next_success |= calls[-1] == FAILED and report.failures and report.share is None

    def settle(self, now: float) -> None:
        """Moves the calls of the fast paths into an item."""
        self._end_streak()
        self.outcomes.expire(self.old_before(now))
        if count := self._successes:
            state, self._successes = self._state, 0
            item = self._record(state.ticket, "successes", now, count=count)
            item.sampled.add("successes", count if state.report.share is None else 0)
            self.offline_calls.on_successes(count)
            self._window.add(count, 0, state.view.offline, now)
            state.own_breaker.close()

    def old_before(self, now: float) -> float:
        """Outcomes from before this time must not open the circuit."""
        interval = min(self._shared.report_interval(), self._state.report.every)
        return max(self._recovered_at, now - max(self._state.view.offline.window, 2 * interval))

    def begin_generation(self) -> None:
        self.outcomes.period, self._window = Item(), Window()

    def count_rejection(self, now: float) -> None:
        self._record(UNCOUNTED, "rejected", now)

    def count_slow(self, call: Running, now: float) -> None:
        self._record(call.ticket, "slow", now)
        call.was_slow = True
        if self._state.report.slow_calls:
            self._shared.work_queue.hurry(self._key)

    def return_permit(self, ticket: Ticket, now: float) -> None:
        self._record(ticket, "ignored", now)

    def count_end(self, call: Running, kind: Kind, failure: Failure | None, draw: float, now: float) -> None:
        """Counts the end of a call.

        A failure is ignored if the policy ignores its class. So is a timeout for which this process
        is to blame, by a wait or a stall.
        """
        state, stalls = self._state, self._shared.stalls
        if call.began < stalls.resumed_at:  # The process was paused during the call.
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
        if kind == "failures" and call.slot_owner:
            call.slot_owner.failures_inside += 1
        if kind == "ignored":
            if state.breaker and state.breaker.probe is call.ticket:
                state.breaker.probe = None
            if not call.was_slow:
                self._record(call.ticket, "ignored", now)
        elif not (call.was_slow and call.ticket.permit):
            self._count_result(call, failure, draw, now)

    def class_of(self, failure: Failure) -> str:
        """Returns the class of a failure, the name by which the policy's rules know it.

        A rule for the error's type wins over the status or `timeout`, unless that is ignored.
        """
        view = self._state.view
        for name in () if view.rule_of(failure.error_class) in view.ignored else failure.types:
            if name in view.class_limits or name in self._registration.classes:
                return name
        return failure.error_class

    def check(self, now: float) -> float:
        """Sends the report that a rate asks for, if it is due. Returns when to check again."""
        if self._owes_rate_report and now >= self._rate_report_at:
            self._owes_rate_report, self._rate_report_at = False, now + _RATE_REPORT_GAP
            self._shared.work_queue.hurry(self._key, regular=True)
        return self._rate_report_at if self._owes_rate_report else inf

    def _count_result(self, call: Running, failure: Failure | None, draw: float, now: float) -> None:
        """Counts a success or a failure, and asks for an early report if the view wants one."""
        state, work_queue, ticket = self._state, self._shared.work_queue, call.ticket
        report = state.report
        kind: Kind = "failures" if failure else "successes"
        sampled = report.share is None or draw < self._share_of(failure) or bool(ticket.permit)
        item = self._record(ticket, kind, now, failure, was_slow=call.was_slow)
        item.sampled.add(kind, int(sampled))
        if failure and failure.retry_after_ms and report.retry_after:
            item.complete = True
            work_queue.hurry(self._key)
        breaker = state.offline_breaker(now)
        offline = breaker and state.is_offline(now) and not state.suspended
        if failure:
            state.own_breaker.add(1, True, state.view.offline, now)
            if offline or self.offline_calls.has_news():
                self.offline_calls.on_failure(now)
        else:
            state.own_breaker.close()
        if breaker and (breaker.probe is ticket or (not failure and ticket in breaker.probes.by_ticket)):
            self._end_offline_probe(breaker, failure, now)
            if offline and not failure:
                self.offline_calls.probed_at = call.began
        if offline and not (failure or call.was_slow):
            self.offline_calls.on_successes(1)
        if not (state.is_current(ticket) or (ticket.generation is None and not ticket.permit)):
            return
        if report.failures if failure else self.report_next_success:
            work_queue.hurry(self._key)
        elif sampled and report.share is not None:
            work_queue.hurry(self._key, can_wait=True)
        if failure:
            self.report_next_success |= report.failures and report.share is None
            self._extend_run(item, failure, sampled, now)
        else:
            self.report_next_success = False
            state.runs.clear()
        if state.view.offline.rate:
            self._count_for_rate(breaker, failure, now)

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
        """The consecutive failures that open the breaker, or begin a hold."""
        view = self._state.view
        return view.class_limits.get(rule, view.offline.failures if self._state.breaker else view.hold_after)

    def _extend_run(self, item: Item, failure: Failure, sampled: bool, now: float) -> None:
        """Adds a failure to its run. A full run opens the offline breaker, or begins a hold."""
        state, settings = self._state, self._shared.settings
        view, breaker = state.view, state.breaker
        rule = item.rule = self._rule(failure)
        run = state.runs.setdefault(rule, Run(now))
        run.failures += 1
        run.unsampled += not sampled
        limit = self._limit(rule)
        if run.failures < limit:
            return
        if breaker:
            if breaker.state == "closed":
                breaker.enter("open", failure.reason, now + view.offline.open)
        elif not (state.hold or view.only_mode):
            if now - run.began <= limit * state.report.burst:
                # Failures that come this fast are no stray ones, so they all count as sampled.
                item.sampled.add("failures", run.unsampled)
            self._shared.work_queue.hurry(self._key)
            if settings.on_unreachable == "allow":
                state.runs.clear()
            else:
                state.hold = Hold(now + settings.acquire_timeout, failure.reason)
                state.own_breaker.open(view.offline, now)

    def _end_offline_probe(self, breaker: OfflineBreaker, failure: Failure | None, now: float) -> None:
        state, rules = self._state, self._state.view.offline
        if failure:
            until = state.own_breaker.retry_at(rules, now) if breaker.inherited else now + rules.open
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
            shared.work_queue.hurry(self._key)
        elif generation and generation == view.generation:
            period = outcomes.period
            period.add(kind, count, failure, was_slow)
            period.began = min(period.began, now)
            if period.summary.calls >= self._state.report.every_calls:
                shared.work_queue.hurry(self._key, regular=True)
        return item

    def take(self, regular: bool, now: float) -> list[tuple[float, Json]]:
        """Removes all items, for a report. Each comes with the time of its first outcome."""
        state = self._state
        self.settle(now)
        if state.hold:
            state.hold.sent = True
        items = self.outcomes.take(state.report, state.view.generation, regular)
        if state.report.load:
            for _, item in items:
                item["load"] = self.load.state(self._share, now)
        if offline_item := self.offline_calls.take(now):
            items.append((now, offline_item))
        return items

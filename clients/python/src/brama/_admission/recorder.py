"""Counts the calls of one circuit, and says when to report them.

A report to the cluster for each call would overload it. With only one report a second, a circuit
would open late. So most outcomes wait for a *regular* report, which goes about once a second. An
outcome that can change a decision causes an *early* report, which goes at once.

For example, 100 successes cause no early report. The failure after them is reported at once,
together with those that still wait. The next success is also reported at once, because it resets
the cluster's count of consecutive failures.

The recorder also acts on this client's own failures: it begins a hold, and opens and closes the
offline breaker.

Most calls change no decision, so the recorder has two cheap ways to count them, the *fast paths*. A
*quiet* success only increments a counter. After a failure, a *streak* stores one byte for each
following call. `settle` later moves the calls of both into items. The fast paths work only while
the circuit is *steady*, which means that it admits all calls.

Terms:

- A *view* is the cluster's message about one circuit. It tells the client whether to admit calls,
  and when to report their outcomes. `state.report` has its rules for reports, and `view.offline`
  its rules for the offline breaker.
- A *generation* is a number that the cluster raises with each change of the circuit's state. A call
  keeps the generation in which it was admitted. Only calls of the current generation can change the
  state.
- A *ticket* is the record that a call gets when it is admitted. The client needs it to count the
  call's outcome.
- An *item* is one entry of a report to the cluster. It sums up calls of one circuit and one
  generation.
- A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
  cluster's permission for one probe.
- A *run* is a sequence of consecutive failures of this client. If the policy counts some kind of
  failure separately, that kind has a run of its own.
- A *hold* begins when this client alone has had enough failures in a row to open the circuit. New
  calls then wait until the cluster has answered the report of these failures.
- A call is *sampled* if the client has chosen it at random for a report at once. A large fleet
  cannot report every call at once, so the cluster counts its consecutive failures only among the
  sampled calls.
- The *offline breaker* is an ordinary circuit breaker in this process. It decides about calls while
  the cluster cannot. It also decides during a *suspension*, which is the cluster's order that this
  client alone rejects its calls, because only they fail.
- The *class* of a failure is a name such as `timeout` or `503`. A policy can have a *rule* for a
  class, which ignores its failures or counts them separately. All other failures count for the
  policy's *general rule*.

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
# The most calls that one streak stores.
_MAX_STREAK = 4096
# For so many seconds, the log names a failure beside the rejections that begin.
_RECENT_SECONDS = 60


class Recorder:
    def __init__(self, shared: Shared, key: Key, state: State, registration: Registration) -> None:
        self.outcomes = Outcomes()
        # The running calls and their durations, which the cluster needs for an adaptive circuit.
        self.load = Load(shared)
        # What the calls have shown while the cluster was unreachable.
        self.offline_calls = OfflineCalls()
        # Whether the next success causes an early report.
        self.report_next_success = False
        self._shared, self._key, self._state, self._registration = shared, key, state, registration
        # When a probe of the offline breaker last succeeded. Earlier failures are out of date.
        self._recovered_at = -inf
        # This grows with each success, so that a call can tell whether another one has succeeded.
        self.success_mark = 0
        # The recent calls of the current generation. If they reach the failure rate that opens the
        # circuit, the next regular report is sent at once. That is the *rate report*. It must be a
        # regular one, because the cluster computes rates only from those.
        self._window = Window()
        self._rate_report_at = -inf
        self._owes_rate_report = False
        # The ticket whose successes are quiet, or None. `allow_quiet` sets it.
        self._quiet: Ticket | None = None
        # The quiet successes that are not in an item yet.
        self._successes = 0
        # `_room` is how many successes may be quiet before a report is due. `_share` is the
        # fraction of the successes that are sampled.
        self._room = self._share = 0.0
        # The current streak, or None.
        self.streak: Streak | None = None
        self._last_failure: Failure | None = None
        self._failed_at = -inf

    def recent_failure(self, now: float) -> Failure | None:
        return self._last_failure if now - self._failed_at <= _RECENT_SECONDS else None

    def count_quietly(self, ticket: Ticket, draw: float) -> bool:
        """Counts a success on a fast path, and returns whether it did.

        `draw` is random, from 0 to 1. If it is below `_share`, the call is sampled. It then needs a
        report, and takes no fast path.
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
        # A success cannot be quiet if it ends a run, must be reported at once, or counts for the
        # offline breaker's failure rate.
        matters = state.runs or self.report_next_success or (state.breaker and rules.rate)
        # `lacks_only_calls` says that enough calls have failed for the failure rate, but too few
        # were made. Then even a success can complete that rule, and must be checked.
        self._quiet = None
        if steady and not matters and not self._window.lacks_only_calls(rules):
            self._quiet = state.ticket
        # The view states the fraction to sample, and the node caps it for the whole client. A
        # `share` of None means that the client does not sample, and all calls count as sampled.
        self._share = min(state.report.share or 0.0, self._shared.max_share)
        # The view can ask for a report after `every_calls` calls. `period` has the calls since the
        # last regular report. The call that reaches this number must not be quiet. If the number is
        # reached already, that report has been asked for.
        room = state.report.every_calls - self.outcomes.period.summary.calls
        self._room = room - 1 if room > 0 else inf

    def begin_streak(self, call: Running, failure: Failure) -> None:
        """Tries to begin a streak, after `count_end` has counted a failure of a steady circuit."""
        state, view, report = self._state, self._state.view, self._state.report
        # Usually this failure has asked for a report, which also carries the streak. But the view
        # can ask for an early report of only the next success. A streak would hide that success.
        waits = self.report_next_success and not report.failures
        if call.ticket is not state.ticket or call.was_slow or view.offline.rate or waits:
            return
        # Find the item that has counted the failure, because the streak continues it. That is
        # `old`, the item for the statistics alone, if the client is `alone`: it has no cluster to
        # report to. An item that is `complete` takes no further outcome.
        items = self.outcomes.items
        item = items[-1] if items and not self._shared.alone else self.outcomes.old
        if item.failure is failure and not item.complete:
            limit = self._limit(self._rule(failure))
            room = min(self._room, _MAX_STREAK)
            # The probabilities that a success and a failure are sampled.
            shares = self._share, self._share_of(failure)
            self.streak, self._quiet = Streak(state, item, failure, limit, room, shares), None

    def _end_streak(self) -> None:
        """Moves the calls of the streak into its item."""
        streak, self.streak = self.streak, None
        if not (streak and streak.calls):
            return
        calls, item, report = bytes(streak.calls), streak.item, streak.report
        # Add the calls to each counter that they would have reached one by one: `summary` has all
        # outcomes, `results` the successes and failures, and `sampled` the sampled calls. `period`
        # has the calls since the last regular report.
        tallies = [item.summary, item.results, *([item.sampled] if report.share is None else [])]
        if streak.ticket.generation:
            tallies += [self.outcomes.period.summary, self.outcomes.period.results]
        for tally in tallies:
            tally.extend(calls, streak.failure.error_class, report.order)
        item.failure = streak.failure
        # The facts are what the client has read from the error, such as a status or a code.
        item.facts.add(streak.failure, calls.count(FAILED))
        if streak.failed_at is not None:
            self._last_failure, self._failed_at = streak.failure, streak.failed_at
            if self.offline_calls.has_news():
                self.offline_calls.on_failure(streak.failed_at)
        # Only the successes after the last failure count as a sign of recovery.
        self.offline_calls.on_successes(len(calls) - 1 - calls.rfind(FAILED))
        # The own breaker simulates a breaker that sees only this client's calls, to time the probes
        # of the offline breaker. It counts the failures since the last success.
        if SUCCEEDED in calls:
            self._state.own_breaker.close()
        if failures := len(calls) - 1 - calls.rfind(SUCCEEDED):
            self._state.own_breaker.add(failures, True, self._state.view.offline, self._shared.now())
        self.report_next_success &= SUCCEEDED not in calls
        self.report_next_success |= calls[-1] == FAILED and report.failures and report.share is None

    def settle(self, now: float) -> None:
        """Moves the calls of the fast paths into an item."""
        self._end_streak()
        # Outcomes that have waited too long now count only in the statistics.
        self.outcomes.expire(self.old_before(now))
        if count := self._successes:
            state, self._successes = self._state, 0
            item = self._record(state.ticket, "successes", now, count=count)
            item.sampled.add("successes", count if state.report.share is None else 0)
            self.offline_calls.on_successes(count)
            self._window.add(count, 0, state.view.offline, now)
            state.own_breaker.close()

    def old_before(self, now: float) -> float:
        """Returns the time before which outcomes are too old to change the circuit's state."""
        interval = min(self._shared.report_interval(), self._state.report.every)
        return max(self._recovered_at, now - max(self._state.view.offline.window, 2 * interval))

    def begin_generation(self) -> None:
        """Forgets the calls that count for a failure rate, because the generation has changed."""
        # `period` has the calls since the last regular report.
        self.outcomes.period, self._window = Item(), Window()

    def count_rejection(self, now: float) -> None:
        # `UNCOUNTED` is the ticket for outcomes that count only in the statistics.
        self._record(UNCOUNTED, "rejected", now)

    def count_slow(self, call: Running, now: float) -> None:
        """Counts a running call that has reached the policy's `slow_call_duration`."""
        self._record(call.ticket, "slow", now)
        call.was_slow = True
        if self._state.report.slow_calls:
            # `hurry` asks the background thread for an early report.
            self._shared.work_queue.hurry(self._key)

    def return_permit(self, ticket: Ticket, now: float) -> None:
        """Gives an unused permit back to the cluster, by reporting its probe as ignored."""
        self._record(ticket, "ignored", now)

    def count_end(self, call: Running, kind: Kind, failure: Failure | None, draw: float, now: float) -> None:
        """Counts the end of a call.

        `kind` is its outcome, and `draw` is random, from 0 to 1. A failure is ignored if the policy
        ignores its class. A timeout is also ignored if the call has lost much of its time in this
        process, by waiting for admission or in a stall.
        """
        state, stalls = self._state, self._shared.stalls
        # If the process stood still for 3 s or more during the call, the outcome says nothing about
        # the dependency. With the ticket `UNCOUNTED`, it counts only in the statistics.
        if call.began < stalls.resumed_at:
            if call.ticket.probe:
                kind, failure = "ignored", None
            else:
                call.ticket = UNCOUNTED
        if failure:
            # `lost_its_time` adds up the call's wait and its stalls. A stall is a time in which the
            # process did not run, as in a long garbage collection.
            excused = failure.error_class == TIMEOUT and call.lost_its_time(stalls, now)
            failure.error_class, failure.duration = self.class_of(failure), now - call.began
            if excused or state.view.rule_of(failure.error_class) in state.view.ignored:
                kind = "ignored"
        elif kind == "successes":
            self.success_mark += 1
        call.counted = kind
        # This call ran inside `slot_owner`, and has used that call's place under an adaptive
        # circuit's limit of running calls. After too many such failures, it lends that place no
        # more.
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
        """Returns the class of a failure.

        If the policy has a rule for the name of the error's type, that name is the class. It
        replaces a class such as `503` or `timeout`, unless the policy ignores that class.
        """
        view = self._state.view
        for name in () if view.rule_of(failure.error_class) in view.ignored else failure.types:
            # `class_limits` has the rules that the cluster has sent, and `classes` those that the
            # program has declared.
            if name in view.class_limits or name in self._registration.classes:
                return name
        return failure.error_class

    def check(self, now: float) -> float:
        """Asks for the rate report if it is due. Returns when to check again."""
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
        # The dependency has said when to try again, and the cluster wants that at once. An item
        # states only its last failure's time, so `complete` keeps later outcomes out of this one.
        if failure and failure.retry_after_ms and report.retry_after:
            item.complete = True
            work_queue.hurry(self._key)
        breaker = state.offline_breaker(now)
        # The breaker also decides during a suspension. Only calls that run for lack of a cluster go
        # into `offline_calls`, which later tells the cluster whether the dependency has recovered.
        offline = breaker and state.is_offline(now) and not state.suspended
        # The own breaker simulates a breaker that sees only this client's calls, and rejects none.
        # It times the probes of the offline breaker, and a success resets it.
        if failure:
            self._last_failure, self._failed_at = failure, now
            state.own_breaker.add(1, True, state.view.offline, now)
            if offline or self.offline_calls.has_news():
                self.offline_calls.on_failure(now)
        else:
            state.own_breaker.close()
        # A probe that hangs for 30 s is replaced by another one. `by_ticket` still has the first
        # probe, whose success closes the breaker too.
        if breaker and (breaker.probe is ticket or (not failure and ticket in breaker.probes.by_ticket)):
            self._end_offline_probe(breaker, failure, now)
            if offline and not failure:
                self.offline_calls.probed_at = call.began
        if offline and not (failure or call.was_slow):
            self.offline_calls.on_successes(1)
        # The rest applies only to ordinary calls of the current generation, and to those that were
        # admitted without a view.
        if not (state.is_current(ticket) or (ticket.generation is None and not ticket.permit)):
            return
        # `hurry` asks for an early report. With `can_wait`, a busy node may delay it for a moment.
        if report.failures if failure else self.report_next_success:
            work_queue.hurry(self._key)
        elif sampled and report.share is not None:
            work_queue.hurry(self._key, can_wait=True)
        if failure:
            # The cluster must learn at once when the failures end. With sampling, the sampled
            # successes tell it that.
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
            # `check` asks for the rate report now, or returns when it may go. The work queue then
            # runs it again at that time.
            self._owes_rate_report = True
            self._shared.work_queue.check(self._key, self.check(now))

    def _rule(self, failure: Failure) -> str:
        return self._state.view.rule_of(failure.error_class)

    def _limit(self, rule: str) -> float:
        """The length at which the run of this rule opens the offline breaker, or begins a hold."""
        view = self._state.view
        return view.class_limits.get(rule, view.offline.failures if self._state.breaker else view.hold_after)

    def _extend_run(self, item: Item, failure: Failure, sampled: bool, now: float) -> None:
        """Adds a failure to its run.

        If the run is now long enough to open the circuit, this opens the offline breaker if that
        decides, and otherwise begins a hold.
        """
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
        # `only_mode` marks a view that has only an operator's order, which overrules the run.
        elif not (state.hold or view.only_mode):
            # `burst` is the most time for each failure, on average, at which a run counts as fast.
            if now - run.began <= limit * state.report.burst:
                # Failures that come this fast are no coincidence. So they all count as sampled, and
                # the cluster sees the whole run.
                item.sampled.add("failures", run.unsampled)
            self._shared.work_queue.hurry(self._key)
            # A program that allows all calls without the cluster gets no hold.
            if settings.on_unreachable == "allow":
                state.runs.clear()
            else:
                state.hold = Hold(now + settings.acquire_timeout, failure.reason)
                # The own breaker opens too. If the offline breaker takes over from this hold, the
                # own breaker says when it probes.
                state.own_breaker.open(view.offline, now)

    def _end_offline_probe(self, breaker: OfflineBreaker, failure: Failure | None, now: float) -> None:
        """Closes the offline breaker after its probe has succeeded, or else opens it again."""
        state, rules = self._state, self._state.view.offline
        if failure:
            # An `inherited` opening was not caused by the breaker's own count of failures, but for
            # example by the cluster. A whole further open period can then be far too long. So the
            # breaker probes when one that saw only this client's calls would.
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
        # The generations of a cluster that another one has replaced mean nothing to the new one.
        # With generation 0, an outcome counts only in the statistics, and changes no state.
        generation = ticket.generation if ticket.cluster in ("", shared.cluster) else 0
        # A call is late if an earlier generation has admitted it. Late calls share the item `old`,
        # which has generation 0. Otherwise each change between late and current calls would begin a
        # new item, and only 128 items can wait. That does not apply to probes with a permit, or to
        # failures with a time to retry.
        late = generation is not None and generation < (view.generation or 1)
        # A client is `alone` if it has no cluster to report to. Either the program has closed it,
        # or it is `standalone`, which means that it was set up without a cluster.
        if shared.alone or (late and not ticket.permit and not (failure and failure.retry_after_ms)):
            item = outcomes.old
        else:
            rule = self._rule(failure) if failure else ""
            item = outcomes.item_for(generation, ticket.permit, failure, rule, now)
        item.add(kind, count, failure, was_slow)
        if failure:
            item.facts.add(failure, count)
        # A closed client sends no more reports, so it counts the outcome as lost. The outcome of a
        # probe with a permit is reported at once.
        if shared.alone and not shared.standalone:
            shared.dropped += count
        elif ticket.permit:
            shared.work_queue.hurry(self._key)
        elif generation and generation == view.generation:
            # `period` has the calls since the last regular report. The view can ask for that report
            # after `every_calls` calls.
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
        # The failures of the hold leave with this report, so its answer ends the hold.
        if state.hold:
            state.hold.sent = True
        items = self.outcomes.take(state.report, state.view.generation, regular)
        # For an adaptive circuit, each item also says how many calls run, and how long they take.
        if state.report.load:
            for _, item in items:
                item["load"] = self.load.state(self._share, now)
        if offline_item := self.offline_calls.take(now):
            items.append((now, offline_item))
        return items

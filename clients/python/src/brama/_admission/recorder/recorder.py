"""Takes the outcome of a finished call, and routes it to the other modules of this package.

`count_end` is the general path. A call that changes no decision is quiet instead: it only adds a
byte to `calls`, which `settle` later moves into the report buffer. Most successes are quiet. So are
the repeats of a failure that `count_end` has just counted, which form a streak. See "When to
report" in docs/internals/protocol.md. Needs the client's lock.
"""

from math import inf

from ..._base.wire import Json, Key
from ..._outcome.failure import TIMEOUT
from ..._outcome.verdict import Failure, Kind
from ..load import Load
from ..offline_breaker import OfflineBreaker, Window
from ..outcomes import FAILED, SUCCEEDED, Item
from ..registration import Registration
from ..shared import Shared
from ..state import Run, State
from ..ticket import UNCOUNTED, Running, Ticket
from ..unanswered import Unanswered
from .consecutive_failures import count_failure, threshold
from .rate_alarm import RateAlarm
from .report_buffer import ReportBuffer
from .streams import Streams

# The most quiet calls that wait to be settled.
_MAX_QUIET = 4096
# When rejections begin, the log names the last failure if it is at most this old.
_RECENT_SECONDS = 60
# If this many probes in a row return a lazy query that has not run, the last counts as a success.
_MAX_UNRUN = 3


class Recorder:
    def __init__(self, shared: Shared, key: Key, state: State, registration: Registration) -> None:
        self.buffer = ReportBuffer(shared, key, state)
        self.rate_alarm = RateAlarm(shared, key)
        self.load = Load(shared)
        self.streams = Streams(shared, state)
        self.unanswered = Unanswered(self.load)
        # Whether the next success causes an early report.
        self.report_next_success = False
        self._shared, self._key, self._state, self._registration = shared, key, state, registration
        self._busy = shared.work_queue.busy
        self.succeeded_at = -inf
        # The ticket whose calls can be quiet, or None. `allow_quiet` sets it.
        self.quiet: Ticket | None = None
        # The quiet calls that are not in an item yet. Unlike a number, this grows safely without
        # the lock. When it reaches `capacity`, a call must take the general path.
        self.calls, self.capacity = bytearray(), 0
        # The fraction of the successes that are sampled.
        self.share = 0.0
        # The rejections that are not in an item yet.
        self._rejections = 0
        # During a streak, the item that has counted its first failure.
        self._streak: Item | None = None
        self._last_failure: Failure | None = None
        self._failed_at = -inf
        self._unrun = 0

    # The general path

    def count_end(
        self,
        call: Running,
        kind: Kind,
        failure: Failure | None,
        draw: float,
        now: float,
        is_early: bool = False,
    ) -> None:
        """Counts the end of a call, or with `is_early` the success of a stream that goes on.

        `draw` is random, from 0 to 1, and can sample the call.
        """
        state, stalls = self._state, self._shared.stalls
        # After a pause during the call, its outcome says nothing about the dependency.
        if call.began < stalls.resumed_at:
            if call.ticket.probe:
                kind, failure = "ignored", None
            else:
                call.ticket = UNCOUNTED
        if failure:
            excused = failure.error_class == TIMEOUT and call.lost_its_time(stalls, now)
            failure.error_class = self.class_of(failure)
            failure.duration = now - call.began if call.first_item_at is None else None
            if excused or state.view.rule_of(failure.error_class) in state.view.ignored:
                kind = "ignored"
        elif kind == "successes":
            self.succeeded_at = now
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
                self.buffer.add(call.ticket, "ignored", now)
        elif call.counted_early and not failure and self.streams.count_by_first_item():
            self.buffer.old.streams["completed"] += 1
            self._busy.add(self._key)
        # A slow probe with a permit was reported when it became slow, so its end does not count.
        elif not (call.was_slow and call.ticket.permit):
            self._count_result(call, failure, draw, now, is_early)

    def class_of(self, failure: Failure) -> str:
        """A rule for the error's type replaces the class, unless the policy ignores that class."""
        view = self._state.view
        for name in () if view.rule_of(failure.error_class) in view.ignored else failure.types:
            if name in view.class_limits or name in self._registration.classes:
                return name
        return failure.error_class

    def _count_result(
        self, call: Running, failure: Failure | None, draw: float, now: float, is_early: bool
    ) -> None:
        """Counts a success or a failure, and asks for an early report if the view wants one."""
        state, work_queue, ticket = self._state, self._shared.work_queue, call.ticket
        report = state.report
        kind: Kind = "failures" if failure else "successes"
        sampled = report.share is None or draw < self._share_of(failure) or bool(ticket.permit)
        item = self.buffer.add(ticket, kind, now, failure, was_slow=call.was_slow)
        item.sampled.add(kind, int(sampled))
        if call.client_error and not failure:
            item.add_client_errors({call.client_error: 1})
        # An item states only its last failure's time to retry, so no outcome may follow.
        if failure and failure.retry_after_ms and report.retry_after:
            item.complete = True
            work_queue.flush_early(self._key)
        breaker = state.offline_breaker(now)
        # The failure, unless it is a client error, which shows that the dependency answers.
        fault = None if failure and state.view.counts_as_client_error(failure) else failure
        if failure:
            self._last_failure, self._failed_at = failure, now
        else:
            state.shadow_breaker.close()
        if is_early:
            item.streams["first_items"] += 1
        elif fault and call.first_item_at is not None:
            item.streams["broken"] += 1
            self.streams.longest_break = max(self.streams.longest_break or 0, now - call.began)
        elif not failure and (state.is_current(ticket) or ticket.probe):
            self.streams.longest_break = None
        if fault:
            state.shadow_breaker.add(1, True, state.view.offline, now)
        # The success of a probe that was replaced closes the breaker too.
        if breaker and (breaker.probe is ticket or (not fault and ticket in breaker.probes.by_ticket)):
            self._end_offline_probe(breaker, fault, now)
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
            item.rule = state.view.rule_of(failure.error_class)
            if not fault:
                return
            count_failure(self._shared, self._key, state, item, failure, sampled, now)
        else:
            self.report_next_success = False
            state.runs.clear()
        if (rules := state.view.offline).rate:
            window = self.rate_alarm.window
            window.add(1, bool(failure), rules, now)
            if breaker:
                breaker.count_for_rate(rules, failure, now)
            elif report.rates and window.reaches(rules):
                self.rate_alarm.ring(now)

    def _share_of(self, failure: Failure | None) -> float:
        """The probability that a call is sampled. The cluster can ask for more of the failures."""
        return self.share * (self._state.report.failure_factor if failure else 1)

    def _end_offline_probe(self, breaker: OfflineBreaker, failure: Failure | None, now: float) -> None:
        """Closes the breaker after its probe has succeeded, or else opens it again."""
        state, rules = self._state, self._state.view.offline
        if failure:
            until = state.shadow_breaker.retry_at(rules, now) if breaker.inherited else now + rules.open
            breaker.enter("open", failure.reason, until)
        else:
            breaker.enter("closed")
            state.runs.clear()
            state.suspended, self.buffer.recovered_at = False, now

    def count_rejection(self, now: float) -> None:
        if self._shared.alone:  # No report would settle it.
            self.buffer.add(UNCOUNTED, "rejected", now)
        else:
            self._rejections += 1
            self._busy.add(self._key)

    def count_slow(self, call: Running, now: float) -> None:
        self.buffer.add(call.ticket, "slow", now)
        call.was_slow = True
        if self._state.report.slow_calls:
            self._shared.work_queue.flush_early(self._key)

    def return_permit(self, ticket: Ticket, now: float) -> None:
        """Gives an unused permit back to the cluster, by reporting its probe as ignored."""
        self.buffer.add(ticket, "ignored", now)

    def kind_of_unrun(self, call: Running) -> Kind:
        """A query that has not run shows nothing, but must not hold a circuit down for ever."""
        if not (call.ticket.probe or self._state.view.down):
            return "ignored"
        self._unrun = (self._unrun + 1) % _MAX_UNRUN
        return "ignored" if self._unrun else "successes"

    def recent_failure(self, now: float) -> Failure | None:
        return self._last_failure if now - self._failed_at <= _RECENT_SECONDS else None

    def begin_generation(self) -> None:
        """Forgets the calls that count for a failure rate, because the generation has changed."""
        self.buffer.period, self.rate_alarm.window = Item(), Window()

    # Quiet calls

    def count_quietly(self, ticket: Ticket, failure: Failure | None, draw: float, now: float) -> bool:
        """Counts a call as a quiet one if it can be, and returns whether it did."""
        if ticket is not self.quiet or draw < self._share_of(failure) or len(self.calls) >= self.capacity:
            return False
        if not failure:
            self.succeeded_at = now
            self._busy.add(self._key)
        elif not self._extend_streak(failure, now):
            return False
        self.calls.append(FAILED if failure else SUCCEEDED)
        return True

    def _extend_streak(self, failure: Failure, now: float) -> bool:
        """Returns false unless the failure repeats the last one, and completes no run."""
        item, state, last = self._streak, self._state, self._last_failure
        if not (item and last and failure.error_class == last.error_class and failure.facts == last.facts):
            return False
        if self.calls and self.calls[-1] == SUCCEEDED:
            state.runs.clear()
        run = state.runs.get(rule := item.rule or "") or state.runs.setdefault(rule, Run(now))
        if failure.retry_after_ms or run.failures + 1 >= threshold(state, rule):
            return False
        run.failures += 1
        run.unsampled += state.report.share is not None
        item.failure, self._last_failure, self._failed_at = failure, failure, now
        return True

    def allow_quiet(self, steady: bool) -> None:
        """Ends the streak, and decides whether the next successes can be quiet."""
        self._end_streak()
        state, rules = self._state, self._state.view.offline
        # A success cannot be quiet if it follows failures, a broken stream or cancelled calls, must
        # be reported at once, or counts for the offline breaker's failure rate.
        matters = state.runs or self.report_next_success or (state.breaker and rules.rate)
        matters = matters or self.streams.longest_break is not None or self.unanswered.cancelled
        matters = matters or (rules.rate and self.rate_alarm.window.lacks_only_calls(rules))
        self.quiet = state.ticket if steady and not matters else None
        self.share = min(state.report.share or 0.0, self._shared.max_share)
        # The call that reaches `every_calls` must not be quiet.
        capacity = state.report.every_calls - self.buffer.period.summary.calls
        self.capacity = int(min(capacity - 1, _MAX_QUIET)) if capacity > 0 else _MAX_QUIET

    def begin_streak(self, call: Running, failure: Failure) -> None:
        """Tries to begin a streak, after `count_end` has counted a failure of a steady circuit."""
        state, view, report = self._state, self._state.view, self._state.report
        # A streak would hide a success that must be reported at once, or follows a broken stream.
        waits = (self.report_next_success and not report.failures) or self.streams.longest_break is not None
        if call.ticket is not state.ticket or call.was_slow or view.offline.rate or waits:
            return
        if view.counts_as_client_error(failure):  # A streak would count it as a failure.
            return
        # The streak continues the item that has counted the failure.
        items = self.buffer.items
        item = items[-1] if items and not self._shared.alone else self.buffer.old
        if item.failure is failure and not item.complete:
            self._streak, self.quiet = item, state.ticket

    def _end_streak(self) -> None:
        """Adds the calls of a streak to all tallies that they would have reached one by one."""
        item, self._streak, self.quiet = self._streak, None, None
        if not (item and item.failure and (calls := bytes(self.calls))):
            return
        del self.calls[: len(calls)]
        state, report, period = self._state, self._state.report, self.buffer.period
        tallies = [item.summary, item.results, *([item.sampled] if report.share is None else [])]
        for tally in tallies + ([period.summary, period.results] if state.ticket.generation else []):
            tally.extend(calls, item.failure.error_class, report.order)
        item.facts.add(item.failure, calls.count(FAILED))
        if SUCCEEDED in calls:
            state.shadow_breaker.close()
            self.report_next_success = False
        if failures := len(calls) - 1 - calls.rfind(SUCCEEDED):
            state.shadow_breaker.add(failures, True, state.view.offline, self._shared.now())
            self.report_next_success |= report.failures and report.share is None
        else:
            state.runs.clear()

    def settle(self, now: float) -> None:
        """Moves the quiet calls into an item. No further call is quiet until `allow_quiet`."""
        self._end_streak()
        buffer = self.buffer
        buffer.expire(buffer.old_before(now))
        if count := self._rejections:
            self._rejections = 0
            buffer.add(UNCOUNTED, "rejected", now, count=count)
        if count := len(self.calls):
            state = self._state
            del self.calls[:count]
            item = buffer.add(state.ticket, "successes", now, count=count)
            item.sampled.add("successes", count if state.report.share is None else 0)
            self.rate_alarm.window.add(count, 0, state.view.offline, now)
            state.shadow_breaker.close()

    # Reports

    def is_idle(self) -> bool:
        """Whether a regular report would find nothing."""
        return not (self.calls or self._rejections) and self.buffer.is_empty()

    def has_news(self) -> bool:
        """Whether a regular report can find outcomes, or calls without an answer."""
        return not self.is_idle() or bool(self.load.slots or self.load.others or self.unanswered.cancelled)

    def take(self, regular: bool, now: float) -> list[tuple[float, Json]]:
        """Removes all items, for a report. Each comes with the time of its first outcome."""
        state = self._state
        self.settle(now)
        # The failures of the hold leave with this report, so its answer ends the hold.
        if state.hold:
            state.hold.sent = True
        items = self.buffer.take(state.report, state.view.generation, regular)
        if state.report.load:
            for _, item in items:
                item["load"] = self.load.state(self.share, now)
        if regular and (unanswered_item := self.unanswered.take(self.succeeded_at, now)):
            items.append((now, unanswered_item))
        return items

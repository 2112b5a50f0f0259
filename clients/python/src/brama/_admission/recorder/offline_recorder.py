"""Applies outcomes to the offline breaker, which decides while the cluster cannot.

It also notes them in `OfflineCalls`, so that the cluster later learns of a recovery. See "Offline
breaker" in docs/internals/mechanisms.md. Needs the client's lock.
"""

from ..._outcome.verdict import Failure
from ..offline_breaker import OfflineBreaker
from ..offline_calls import OfflineCalls
from ..state import State
from ..ticket import Running
from .report_buffer import ReportBuffer


class OfflineRecorder:
    def __init__(self, state: State, buffer: ReportBuffer, calls: OfflineCalls) -> None:
        self._state, self._buffer, self._calls = state, buffer, calls

    def count(self, call: Running, failure: Failure | None, is_client_error: bool, now: float) -> None:
        """Counts a success or a failure. A client error shows that the dependency answers."""
        state, breaker, ticket = self._state, self._state.breaker, call.ticket
        fault = None if is_client_error else failure
        # The cluster sees the calls of a suspended client, so they need no later report.
        offline = breaker and state.is_offline(now) and not state.suspended
        if fault and (offline or self._calls.has_news()):
            self._calls.on_failure(now)
        # The success of a probe that was replaced closes the breaker too.
        if breaker and (breaker.probe is ticket or (not fault and ticket in breaker.probes.by_ticket)):
            self._end_probe(breaker, fault, now)
            if offline and not fault:
                self._calls.probed_at = call.began
        if offline and not (failure or call.was_slow):
            self._calls.on_successes(1)

    def count_for_rate(self, breaker: OfflineBreaker, failure: Failure | None, now: float) -> None:
        """Opens a closed breaker if this call takes its failure rate to the threshold."""
        rules = self._state.view.offline
        if breaker.state == "closed":
            breaker.window.add(1, bool(failure), rules, now)
            if breaker.window.reaches(rules):
                breaker.enter("open", failure.reason if failure else "too many calls fail", now + rules.open)

    def _end_probe(self, breaker: OfflineBreaker, failure: Failure | None, now: float) -> None:
        """Closes the breaker after its probe has succeeded, or else opens it again."""
        state, rules = self._state, self._state.view.offline
        if failure:
            until = state.shadow_breaker.retry_at(rules, now) if breaker.inherited else now + rules.open
            breaker.enter("open", failure.reason, until)
        else:
            breaker.enter("closed")
            state.runs.clear()
            state.suspended, self._buffer.recovered_at = False, now

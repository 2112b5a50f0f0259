"""A cheap way to count the calls that follow a failure.

The general path is too slow if a dependency fails thousands of times a second while its circuit
stays closed. So after one failure has taken it, a streak stores the next successes and equal
failures as one byte each. `Recorder` later adds them to that failure's item. Needs the client's
lock.
"""

from ..._outcome.verdict import Failure
from ..outcomes import FAILED, SUCCEEDED, Item
from ..state import Run, State
from ..view import Reporting


class Streak:
    """The calls after a failure, as long as they change no decision and need no report at once."""

    __slots__ = (
        "_capacity",
        "_limit",
        "_rule",
        "_runs",
        "_shares",
        "calls",
        "failed_at",
        "failure",
        "item",
        "report",
        "ticket",
    )

    def __init__(
        self,
        state: State,
        item: Item,
        failure: Failure,
        limit: float,
        capacity: float,
        shares: tuple[float, float],
    ) -> None:
        """Begins a streak after `failure`, which `item` has counted.

        `limit` is the length of a complete run, and `capacity` the most calls of the streak.
        `shares` are the probabilities that a success and a failure are sampled.
        """
        self.calls = bytearray()
        # When the streak's last failure ended. `failure` is always the latest failure.
        self.failed_at: float | None = None
        self.item, self.failure, self.ticket = item, failure, state.ticket
        self.report: Reporting = state.report
        self._runs, self._rule = state.runs, item.rule or ""
        self._limit, self._capacity, self._shares = limit, capacity, shares

    def add_success(self, draw: float) -> bool:
        """Stores a success, or returns false if it must take the general path."""
        if draw < self._shares[SUCCEEDED] or len(self.calls) >= self._capacity:
            return False
        self.calls.append(SUCCEEDED)
        self._runs.clear()
        return True

    def add_failure(self, failure: Failure, draw: float, began: float, now: float) -> bool:
        """Stores a failure, or returns false if it must take the general path."""
        run = self._runs.get(self._rule)
        if (
            failure.error_class != self.failure.error_class
            or failure.retry_after_ms
            or failure.facts != self.failure.facts
            or (run.failures if run else 0) + 1 >= self._limit
            or draw < self._shares[FAILED]
            or len(self.calls) >= self._capacity
        ):
            return False
        if not run:
            run = self._runs[self._rule] = Run(now)
        run.failures += 1
        run.unsampled += self.report.share is not None
        self.calls.append(FAILED)
        failure.duration = now - began
        self.failure, self.failed_at = failure, now
        return True

    def add_to_item(self, period: Item) -> bytes:
        """Adds the calls to all tallies that they would have reached one by one. Returns them."""
        calls, item, report = bytes(self.calls), self.item, self.report
        tallies = [item.summary, item.results, *([item.sampled] if report.share is None else [])]
        if self.ticket.generation:
            tallies += [period.summary, period.results]
        for tally in tallies:
            tally.extend(calls, self.failure.error_class, report.order)
        item.failure = self.failure
        item.facts.add(self.failure, calls.count(FAILED))
        return calls

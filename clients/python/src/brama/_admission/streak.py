"""A cheap way to count the calls that follow a failure.

Counting a failure in full updates several tallies. That is too slow for a dependency that fails
thousands of times a second while its circuit stays closed. So after one failure has taken the
*general path*, a *streak* stores the next calls as one byte each. For example, after a 503, 300
successes and 40 more 503s are 340 bytes. The recorder later adds them to the *item* of the first
failure, which is its entry in the next report.

A call takes the general path again if it can change a decision or needs a report:

- It fails with another class or other facts, such as another status, or has a time to retry.
- It completes a *run*: so many failures in a row that the client must stop its calls.
- It is *sampled*, that is, one of the random share of calls that the client reports at once.
- The streak is full.

All methods need the lock of the client.
"""

from .._outcome.verdict import Failure
from .outcomes import FAILED, SUCCEEDED, Item
from .state import Run, State
from .view import Reporting


class Streak:
    """Ordinary calls after a failure, as long as they change no decision and hasten no report.

    Each is one byte here, until the recorder adds them to the item of that failure. All failures
    have its class and its facts.
    """

    __slots__ = (
        "_limit",
        "_room",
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
        room: float,
        shares: tuple[float, float],
    ) -> None:
        """Begins a streak after `failure`, which `item` has counted.

        `limit` is the length of a complete run, and `room` the most calls of the streak. `shares`
        are the probabilities that a success and a failure are sampled.
        """
        self.calls = bytearray()
        self.failed_at: float | None = None
        self.item, self.failure, self.ticket = item, failure, state.ticket
        self.report: Reporting = state.report
        self._runs, self._rule = state.runs, item.rule or ""
        self._limit, self._room, self._shares = limit, room, shares

    def add_success(self, draw: float) -> bool:
        """Stores a success, or returns false if it must take the general path.

        `draw` is random, from 0 to 1, and decides whether the call is sampled.
        """
        if draw < self._shares[SUCCEEDED] or len(self.calls) >= self._room:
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
            or len(self.calls) >= self._room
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

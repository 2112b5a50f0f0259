"""The fast path for the calls that follow a failure. All methods need the lock of the client."""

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
        """A run of `limit` failures ends the streak, as do `room` calls and a sampled call.

        `shares` are the probabilities that a success and a failure are sampled.
        """
        self.calls = bytearray()
        self.failed_at: float | None = None
        self.item, self.failure, self.ticket = item, failure, state.ticket
        self.report: Reporting = state.report
        self._runs, self._rule = state.runs, item.rule or ""
        self._limit, self._room, self._shares = limit, room, shares

    def add_success(self, draw: float) -> bool:
        """Returns false if the call must take the general path."""
        if draw < self._shares[SUCCEEDED] or len(self.calls) >= self._room:
            return False
        self.calls.append(SUCCEEDED)
        self._runs.clear()
        return True

    def add_failure(self, failure: Failure, draw: float, began: float, now: float) -> bool:
        """Returns false if the call must take the general path."""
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

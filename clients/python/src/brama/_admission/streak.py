"""A cheap way to count the calls that follow a failure.

Counting an outcome in full, on the *general path*, updates several sets of counters. That is too
slow if a dependency fails thousands of times a second while its circuit stays closed. So after one
failure has taken the general path, a *streak* stores the next calls as one byte each. For example,
a 503 is followed by 300 successes and 40 more 503s, which are 340 bytes. The class `Recorder` later
adds these calls to the *item* of the first failure, which is its entry in the next report to the
cluster.

A call takes the general path again if it can change a decision or needs a report:

- It fails in another way than the first failure, for example with another status or error code.
- Its error says when to try again, as a `Retry-After` does.
- It completes a run. A *run* is a sequence of consecutive failures of this client, and is complete
  when it is long enough to open the circuit.
- It is *sampled*: the client has chosen it at random for a report at once.
- The streak is full.

All methods need the lock of the client.
"""

from .._outcome.verdict import Failure
from .outcomes import FAILED, SUCCEEDED, Item
from .state import Run, State
from .view import Reporting


class Streak:
    """The calls after a failure, as long as they change no decision and need no report at once."""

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
        # When the streak's last failure ended. `failure` is always the latest failure.
        self.failed_at: float | None = None
        # `ticket` is the record that all ordinary calls get at their admission, until the circuit's
        # state changes. Only calls with this ticket may join the streak.
        self.item, self.failure, self.ticket = item, failure, state.ticket
        # What the cluster wants reported.
        self.report: Reporting = state.report
        # A policy can count some kinds of failures separately, each by its own rule. `_runs` has a
        # run for each rule, and `_rule` names the one to which the streak's failures belong.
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

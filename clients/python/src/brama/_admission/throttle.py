"""Limits the calls to a dependency that seems to hang under the caller's own timeout.

The client sees such a timeout only as a cancellation, which never counts as a failure. If all calls
are cancelled after the same wait, it lets about one run at a time, until one gets an answer. See
"Cancelled calls" in docs/internals/protocol.md. Needs the client's lock.
"""

from math import inf

# A call that is cancelled within this many seconds has not waited for an answer.
MIN_WAIT = 0.25
# Calls that begin or end within this time count once. Equal waits can also differ by this much.
_TOGETHER = 0.05
# The cancellations in a row that begin the throttle.
_EQUAL_WAITS = 5
# After so many changes of the wait without an answer, it takes twice as many. Among scattered
# waits, five equal ones would sooner or later occur by chance.
_SCATTERED_CHANGES = 3
# The throttle admits a call at least this often.
_MAX_INTERVAL = 2


class Throttle:
    """The cancellations of one circuit since its last answer."""

    def __init__(self) -> None:
        self.is_on = False
        # When the last call was admitted, while it still runs.
        self.admitted_at = -inf
        self._count = self._changes = 0
        self._shortest, self._longest = inf, 0.0
        # When the last call that has counted began, and when it was cancelled.
        self._began = self._ended = -inf

    def wait(self, now: float) -> float:
        """The seconds until the next call can pass."""
        return max(self.admitted_at + min(self._shortest, _MAX_INTERVAL) - now, 0) if self.is_on else 0

    def on_cancel(self, began: float, now: float) -> None:
        """Counts a call that is cancelled after at least `MIN_WAIT`."""
        wait = now - began
        # So a loop that makes one call after another is never rejected.
        if began >= self.admitted_at:
            self.admitted_at = -inf
        shortest, longest = min(self._shortest, wait), max(self._longest, wait)
        if longest - shortest > max(_TOGETHER, shortest / 10):
            self.on_other_end()
            shortest = longest = wait
        self._shortest, self._longest = shortest, longest
        if began > self._began + _TOGETHER and now > self._ended + _TOGETHER:
            self._count, self._began, self._ended = self._count + 1, began, now
        self.is_on = self._count >= _EQUAL_WAITS * (1 + (self._changes >= _SCATTERED_CHANGES))

    def on_other_end(self) -> None:
        """Follows a call that has ended without an answer, but not after the same wait."""
        self._changes += self._count > 0
        self.is_on, self._count, self._shortest, self._longest = False, 0, inf, 0.0
        self._began = self._ended = -inf

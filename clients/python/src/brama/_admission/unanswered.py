"""Counts the calls that are cancelled or still running while none gets an answer.

These do not count as failures, but the cluster shows them in the circuit's status. See "Cancelled
calls" in docs/internals/protocol.md. `take` needs the client's lock.
"""

from collections import deque
from math import inf

from .._base.wire import Json
from .throttle import Throttle

# Regular reports closer together than this, as by a flush, say nothing about a lack of answers.
_MIN_CHECK_SECONDS = 0.5
# Calls that still run are reported again after this time.
_REPEAT_SECONDS = 10
# They are forgotten if nothing changes for this long, because a program can fail to end a call.
_FORGET_SECONDS = 600


class Unanswered:
    def __init__(self) -> None:
        # One element for each call that waits. Unlike a number, a deque changes without a lock.
        self.running = deque[None]()
        # The calls that were cancelled since the last answer.
        self.cancelled = 0
        self.throttle = Throttle()
        # Whether a call was answered since the last check.
        self.has_answer = False
        self._had_calls, self._checked_at = False, -inf
        # What was last reported, with the times of its first and of its last report.
        self._reported: Json = {}
        self._first_at = self._last_at = -inf

    def end_wait(self) -> None:
        try:  # noqa: SIM105 - `suppress` would double the cost of a guarded call.
            self.running.pop()
        except IndexError:  # The call was forgotten.
            pass

    def take(self, now: float) -> Json | None:
        """The item that a regular report must have, if any."""
        if now < self._checked_at + _MIN_CHECK_SECONDS:
            return None
        calls = {"running": len(self.running), "cancelled": self.cancelled}
        had_calls, self._had_calls, self._checked_at = self._had_calls, any(calls.values()), now
        if self.has_answer or not (had_calls and self._had_calls):
            self.has_answer, self._reported = False, {}
            return None
        if calls != self._reported:
            self._reported, self._first_at = calls, now
        elif now >= self._first_at + _FORGET_SECONDS:
            self.running.clear()
            return None
        elif not self.running or now < self._last_at + _REPEAT_SECONDS:
            return None
        self._last_at = now
        return {"generation": 0, "summary": {}, "unanswered": calls}

"""Counts the calls that are cancelled or still running while none gets an answer.

These do not count as failures, but the cluster shows them in the circuit's status. See "Cancelled
calls" in docs/internals/protocol.md. Needs the client's lock.
"""

from math import inf

from .._base.wire import Json
from .load import Load
from .throttle import MIN_WAIT, Throttle
from .ticket import Running

# Regular reports closer together than this, as by a flush, say nothing about a lack of answers.
_MIN_CHECK_SECONDS = 0.5
# Calls that still run are reported again after this time.
_REPEAT_SECONDS = 10


class Unanswered:
    def __init__(self, load: Load) -> None:
        self._load = load
        # The calls that were cancelled since the last answer.
        self.cancelled = 0
        self.throttle = Throttle()
        # Whether a call was answered since the last check. Quiet successes do not set this.
        self.has_answer = False
        self._had_calls, self._checked_at = False, -inf
        # What was last reported, and when.
        self._reported: Json = {}
        self._reported_at = -inf

    def on_no_answer(self, call: Running, now: float) -> None:
        if call.is_abandoned and now - call.began >= MIN_WAIT:
            self.cancelled += 1
            self.throttle.on_cancel(call.began, now)
        else:
            self.throttle.on_other_end()

    def take(self, succeeded_at: float, now: float) -> Json | None:
        """The item that a regular report must have, if any."""
        if now < self._checked_at + _MIN_CHECK_SECONDS:
            return None
        self.has_answer |= succeeded_at > self._checked_at
        self._load.expire(now)
        running = sum(call.is_waiting for call in self._load.calls())
        calls = {"running": running, "cancelled": self.cancelled}
        had_calls, self._had_calls, self._checked_at = self._had_calls, any(calls.values()), now
        if self.has_answer or not (had_calls and self._had_calls):
            self.has_answer, self._reported = False, {}
            return None
        if calls == self._reported and (not running or now < self._reported_at + _REPEAT_SECONDS):
            return None
        self._reported, self._reported_at = calls, now
        return {"generation": 0, "summary": {}, "unanswered": calls}

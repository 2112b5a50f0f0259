"""Sends the regular report early when this process's failure rate reaches the policy's threshold.

The cluster computes rates only from regular reports. Without this alarm, a dead dependency would
get calls for up to a report interval longer than with an in-process breaker. Needs the client's
lock.
"""

from math import inf

from ..._base.wire import Key
from ..offline_breaker import Window
from ..shared import Shared

# The least seconds between two reports that the alarm causes.
_REPORT_GAP = 0.1


class RateAlarm:
    def __init__(self, shared: Shared, key: Key) -> None:
        self._shared, self._key = shared, key
        # The recent calls of the current generation.
        self.window = Window()
        self._is_raised, self._report_at = False, -inf

    def ring(self, now: float) -> None:
        """Asks for the report now, or as soon as the gap since the last one allows."""
        self._is_raised = True
        self._shared.work_queue.check(self._key, self.check(now))

    def check(self, now: float) -> float:
        """Asks for the report if it is due. Returns when to check again."""
        if self._is_raised and now >= self._report_at:
            self._is_raised, self._report_at = False, now + _REPORT_GAP
            self._shared.work_queue.flush_early(self._key, regular=True)
        return self._report_at if self._is_raised else inf

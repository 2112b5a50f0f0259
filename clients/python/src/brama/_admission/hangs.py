"""Tells a caller who has given up on a hanging call from one who has merely left.

See "Abandoned calls" in docs/internals/protocol.md. Only `counts` needs the client's lock.
"""

from math import inf

from .ticket import Running

_SHORTEST_HANG = 0.25
# The longest success is remembered for one to two periods of so many seconds.
_PERIOD = 600
# Calls that are cancelled within this time after one that has counted belong to its group.
_GROUP_SECONDS = 0.05


class Hangs:
    __slots__ = ("_counted_at", "_earlier", "_longest", "_period_until", "_succeeded_at")

    def __init__(self) -> None:
        # The seconds of the longest successes of this period and of the previous one.
        self._longest = self._earlier = 0.0
        self._period_until = self._succeeded_at = self._counted_at = -inf

    def on_success(self, began: float, now: float) -> None:
        self._succeeded_at = now
        # Only a success begins a period, so an outage erases none.
        if now >= self._period_until:
            self._longest, self._earlier, self._period_until = 0.0, self._longest, now + _PERIOD
        if now - began > self._longest:
            self._longest = now - began

    def is_overdue(self, call: Running, timeout: float | None, now: float) -> bool:
        """Whether the call has been silent for much longer than calls normally take."""
        has_succeeded = self._succeeded_at > -inf
        normal = max(self._longest, self._earlier) if has_succeeded else (timeout or inf) / 2
        silence = now - max(call.began, call.delivered_at)
        return silence > max(_SHORTEST_HANG, 2 * normal, 2 * call.longest_gap)

    def counts(self, call: Running, now: float) -> bool:
        """Whether a hanging call that is cancelled now is a timeout."""
        if self._succeeded_at >= call.began or now - self._counted_at <= _GROUP_SECONDS:
            return False
        if call.probes and call.probes.blames_a_sibling(call, now):
            return False
        self._counted_at = now
        return True

"""Tells a caller who has given up on a hanging call from one who has merely left.

See "Abandoned calls" in docs/internals/protocol.md. All but `on_success` need the client's lock.
"""

from math import inf

from .ticket import Running

_SHORTEST_HANG = 0.25
# The longest success is remembered for one to two periods of so many seconds.
_PERIOD = 600
# Calls that are cancelled within this time after one that has counted belong to its group.
_GROUP_SECONDS = 0.05


class Hangs:
    __slots__ = (
        "_counted_at",
        "_earlier",
        "_longest",
        "_patience",
        "_patience_at",
        "_period_until",
        "_succeeded_at",
    )

    def __init__(self) -> None:
        # The seconds of the longest successes of this period and of the previous one.
        self._longest = self._earlier = 0.0
        self._period_until = self._succeeded_at = self._counted_at = -inf
        # The longest abandoned call, and when it was cancelled. A later success makes both void.
        self._patience, self._patience_at = 0.0, -inf

    def on_success(self, began: float, now: float) -> None:
        self._succeeded_at = now
        # Only a success begins a period, so an outage erases none.
        if now >= self._period_until:
            self._longest, self._earlier, self._period_until = 0.0, self._longest, now + _PERIOD
        if now - began > self._longest:
            self._longest = now - began

    def excuses(self, call: Running, now: float) -> bool:
        """Whether a success or the rejection of a sibling explains the cancellation."""
        return self._succeeded_at >= call.began or bool(
            call.probes and call.probes.blames_a_sibling(call, now)
        )

    def is_overdue(self, call: Running, timeout: float | None, now: float) -> bool:
        """Whether a call that is cancelled now has met a time limit. Such a limit repeats."""
        ran = now - max(call.began, call.delivered_at)
        if self._succeeded_at > -inf:
            normal = max(self._longest, self._earlier)
            least = 0.9 * normal
        else:
            least = timeout or inf
            normal = least / 2
        if ran <= max(_SHORTEST_HANG, least, 2 * call.longest_gap):
            return False
        is_first = self._succeeded_at >= self._patience_at
        # If callers wait longer and longer, the calls may only be long.
        if is_first or ran > 1.1 * self._patience + 0.1:
            self._patience, self._patience_at = ran, now
            return is_first and ran > 2 * normal
        return call.began >= self._patience_at and ran > self._patience / 2

    def begins_a_group(self, now: float) -> bool:
        """Calls that are cancelled together count once."""
        if is_first := now - self._counted_at > _GROUP_SECONDS:
            self._counted_at = now
        return is_first

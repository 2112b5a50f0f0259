"""Models an ordinary in-process breaker, to decide when the offline breaker probes again.

The offline breaker can start open because of the cluster's state. Waiting a whole open period after
each failed probe could then be slower than a breaker that has seen only this process's calls. The
model never rejects a call. See "Shadow breaker" in docs/internals/protocol.md.
"""

from math import inf

from .view import OfflineRules

# The shortest pause after a failed probe, unless the open period is even shorter.
_SHORT_PAUSE = 5


class ShadowBreaker:
    """Follows the calls since the last success, as if the rejected ones had failed."""

    __slots__ = ("_attempts", "_failures", "_probe_at", "_window_until")

    def __init__(self) -> None:
        self.close()

    def close(self) -> None:
        # `_attempts` counts the calls that the shadow breaker would have admitted. `_failures`
        # counts the calls that have really failed.
        self._attempts = self._failures = 0.0
        # When the shadow breaker's open period ends, and when the window of a failure rate ends.
        self._probe_at = self._window_until = -inf

    def add(self, calls: float, failed: bool, rules: OfflineRules, now: float) -> None:
        """Counts calls that have failed, or else were rejected."""
        self._failures += calls if failed else 0
        if now < self._probe_at:
            return
        limit = _limit(rules)
        # A rate needs enough calls in one window, so the count begins again with each window.
        if rules.failures == inf and self._attempts < limit and now >= self._window_until:
            self._attempts, self._window_until = 0, now + rules.window
        self._attempts += calls
        if self._attempts >= limit:
            self._probe_at = now + rules.open

    def open(self, rules: OfflineRules, now: float) -> None:
        """Counts enough failures to open the shadow breaker."""
        self.add(_limit(rules), True, rules, now)

    def retry_at(self, rules: OfflineRules, now: float) -> float:
        """When the offline breaker probes again, after a probe that has failed now."""
        if rules.open == inf:
            return inf
        probe_at = self._probe_at if self._failures >= _limit(rules) else now
        return min(now + rules.open, max(now + _SHORT_PAUSE, probe_at))


def _limit(rules: OfflineRules) -> float:
    """The number of failed calls that opens the shadow breaker."""
    return rules.failures if rules.failures < inf else max(rules.min_calls, 1)

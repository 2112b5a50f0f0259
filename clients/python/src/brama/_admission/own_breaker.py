"""When a breaker of this process alone would probe.

See "After a failed probe" in docs/internals/protocol.md.
"""

from math import inf

from .view import OfflineRules

# The pause after a failed probe, while a breaker of this process would admit calls.
_SHORT_PAUSE = 5


class OwnBreaker:
    """Follows the calls since the last success, as if the rejected ones had failed."""

    __slots__ = ("_attempts", "_failures", "_probe_at", "_window_until")

    def __init__(self) -> None:
        self.close()

    def close(self) -> None:
        self._attempts = self._failures = 0.0
        self._probe_at = self._window_until = -inf

    def add(self, calls: float, failed: bool, rules: OfflineRules, now: float) -> None:
        """Counts calls that have failed, or else were rejected."""
        self._failures += calls if failed else 0
        if now < self._probe_at:
            return
        limit = _limit(rules)
        if rules.failures == inf and self._attempts < limit and now >= self._window_until:
            self._attempts, self._window_until = 0, now + rules.window
        self._attempts += calls
        if self._attempts >= limit:
            self._probe_at = now + rules.open

    def open(self, rules: OfflineRules, now: float) -> None:
        self.add(_limit(rules), True, rules, now)

    def retry_at(self, rules: OfflineRules, now: float) -> float:
        """The end of an open period that begins now."""
        if rules.open == inf:
            return inf
        probe_at = self._probe_at if self._failures >= _limit(rules) else now
        return min(now + rules.open, max(now + _SHORT_PAUSE, probe_at))


def _limit(rules: OfflineRules) -> float:
    return rules.failures if rules.failures < inf else max(rules.min_calls, 1)

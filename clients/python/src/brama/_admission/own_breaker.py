"""Says when a circuit breaker of this process alone would probe.

The *offline breaker* decides in this process while the cluster cannot. It often begins open because
the cluster had opened the circuit, perhaps for the failures of other clients. Such an opening is
*inherited*. If its *probe*, the call that tests the dependency, then fails, a whole further open
period can be far too long. A breaker that knew only this client's calls might still be closed, or
about to probe.

So the client keeps a model of that breaker, the *own breaker*. The model admits and rejects
nothing. It follows the calls since the last success, as if the rejected ones had failed too. The
offline breaker probes again when the model would, but pauses for at least 5 s and at most one open
period.

For example, five failures open a circuit for 60 s. The dependency dies at 0 s, the client calls
once a second, and its first probe is at 55 s. If the client had five failures at 0 s, it probes
again at 60, 120 and 180 s. If it had none, it probes at 60, 65, 70 and 75 s, and only then pauses
for long.

`rules` come from the cluster, and say how many failures open a breaker, and for how long. See
"After a failed probe" in docs/internals/protocol.md.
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
        """Resets the model, as after a success."""
        # The calls that the model would have admitted, and the calls that have really failed.
        self._attempts = self._failures = 0.0
        self._probe_at = self._window_until = -inf

    def add(self, calls: float, failed: bool, rules: OfflineRules, now: float) -> None:
        """Counts calls that have failed, or else were rejected."""
        self._failures += calls if failed else 0
        if now < self._probe_at:
            return
        limit = _limit(rules)
        # Only a failure rate opens this circuit. It needs enough calls within one window.
        if rules.failures == inf and self._attempts < limit and now >= self._window_until:
            self._attempts, self._window_until = 0, now + rules.window
        self._attempts += calls
        if self._attempts >= limit:
            self._probe_at = now + rules.open

    def open(self, rules: OfflineRules, now: float) -> None:
        """Counts as many failures as open the model, when the client is stopped for failing."""
        self.add(_limit(rules), True, rules, now)

    def retry_at(self, rules: OfflineRules, now: float) -> float:
        """When the offline breaker probes again, after a probe that has failed now."""
        if rules.open == inf:
            return inf
        probe_at = self._probe_at if self._failures >= _limit(rules) else now
        return min(now + rules.open, max(now + _SHORT_PAUSE, probe_at))


def _limit(rules: OfflineRules) -> float:
    """The number of failed calls that opens the model."""
    return rules.failures if rules.failures < inf else max(rules.min_calls, 1)

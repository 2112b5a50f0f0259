"""Says when a circuit breaker of this process alone would probe.

The *offline breaker* is a circuit breaker in this process, which decides about calls while the
cluster cannot. It often begins open because the cluster had opened the circuit, perhaps for the
failures of other clients. Later it admits a *probe*, a call that tests the dependency. If that
probe fails, a whole further open period can be far too long. A breaker that knew only this client's
calls might still be closed, or about to probe.

So the client simulates such a breaker, the *own breaker*. The own breaker admits and rejects
nothing. It follows the calls since the last success, and assumes that the rejected calls would have
failed too. After a failed probe, it gives the time of the offline breaker's next probe:

- If too few calls of this client have really failed to open a breaker, the next probe is in 5 s.
- Otherwise the next probe is when the own breaker's open period ends, but in 5 s at the earliest.

In both cases, the pause is at most one open period.

For example, five failures open a breaker for 60 s, and a probe of the offline breaker fails at
20 s. An ordinary breaker would probe again at 20 + 60 = 80 s. If this client had five failures at
0 s, the own breaker is open until 60 s, so the next probe is at 60 s. If the probe was this
client's first failure, the next probe is at 20 + 5 = 25 s.

The parameter `rules` says what opens a breaker, and for how long. `rules.failures` is the number of
failures in a row, and is infinite if only a failure rate opens the breaker. A rate needs
`rules.min_calls` calls within the time `rules.window`. `rules.open` is the open period.

See "After a failed probe" in docs/internals/protocol.md.
"""

from math import inf

from .view import OfflineRules

# The shortest pause after a failed probe, unless the open period is even shorter.
_SHORT_PAUSE = 5


class OwnBreaker:
    """Follows the calls since the last success, as if the rejected ones had failed."""

    __slots__ = ("_attempts", "_failures", "_probe_at", "_window_until")

    def __init__(self) -> None:
        self.close()

    def close(self) -> None:
        """Resets the own breaker, as after a success."""
        # `_attempts` counts the calls that the own breaker would have admitted. `_failures` counts
        # the calls that have really failed.
        self._attempts = self._failures = 0.0
        # When the own breaker's open period ends, and when the window of a failure rate ends.
        self._probe_at = self._window_until = -inf

    def add(self, calls: float, failed: bool, rules: OfflineRules, now: float) -> None:
        """Counts a number of `calls`.

        They have failed if `failed` is true, and else were rejected.
        """
        self._failures += calls if failed else 0
        if now < self._probe_at:
            return
        limit = _limit(rules)
        # If only a failure rate opens the breaker, enough calls must fall into one window of time.
        # So the count begins again when a window ends with too few calls.
        if rules.failures == inf and self._attempts < limit and now >= self._window_until:
            self._attempts, self._window_until = 0, now + rules.window
        self._attempts += calls
        if self._attempts >= limit:
            self._probe_at = now + rules.open

    def open(self, rules: OfflineRules, now: float) -> None:
        """Counts enough failures to open the own breaker.

        The client does this when its calls must stop because of its own failures.
        """
        self.add(_limit(rules), True, rules, now)

    def retry_at(self, rules: OfflineRules, now: float) -> float:
        """When the offline breaker probes again, after a probe that has failed now."""
        if rules.open == inf:
            return inf
        probe_at = self._probe_at if self._failures >= _limit(rules) else now
        return min(now + rules.open, max(now + _SHORT_PAUSE, probe_at))


def _limit(rules: OfflineRules) -> float:
    """The number of failed calls that opens the own breaker."""
    return rules.failures if rules.failures < inf else max(rules.min_calls, 1)

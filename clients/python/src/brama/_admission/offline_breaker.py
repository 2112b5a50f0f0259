"""The circuit breaker in this process, which decides while the cluster cannot.

A client that cannot reach the cluster is *offline*, and must still stop calls to a dead dependency.
So it runs an ordinary circuit breaker, the *offline breaker*. That breaker also decides during a
*suspension*, in which the cluster stops this client alone because only its calls fail.

For example, with the built-in policy five failures in a row open it. After 60 s it is half-open,
and admits one call as a *probe*. A success closes it, and a failure opens it again. If the probe
has not ended after 30 s, another call may probe.

Usually the breaker opens because of the failures that it has counted itself. It also opens in three
other cases:

- The cluster suspends this client.
- The cluster's circuit was open or half-open when the client went offline.
- This client has reported enough failures to open the circuit, and the cluster does not answer.

Such an opening is *inherited*. If a probe fails after an inherited opening, the next probe can come
sooner than after a whole open period. The reason is that this client may have seen few failures
itself.

This module has only the breaker's state. `decide.py` admits calls by it, and `recorder.py` opens
and closes it. See "Offline" in docs/internals/protocol.md.
"""

from collections.abc import Callable

from .late_rounds import LateRounds
from .probes import Probes
from .view import OfflineRules


class Window:
    """Counts the recent calls of this process, for a failure rate.

    It covers the last `rules.window` seconds in ten steps, and drops the oldest step as a whole.
    The rate is reached if at least `rules.min_calls` calls were made, and the fraction `rules.rate`
    of them has failed. A `rate` of 0 means that the policy has no such rule.
    """

    def __init__(self) -> None:
        self.calls = self.failures = 0
        self._steps: dict[int, list[int]] = {}

    def add(self, calls: int, failures: int, rules: OfflineRules, now: float) -> None:
        step = int(now * 10 / rules.window)
        if step not in self._steps:
            self._steps = {s: counts for s, counts in self._steps.items() if step - 10 < s < step}
            self._steps[step] = [0, 0]
            self.calls, self.failures = map(sum, zip(*self._steps.values(), strict=True))
        self._steps[step][0] += calls
        self._steps[step][1] += failures
        self.calls += calls
        self.failures += failures

    def reaches(self, rules: OfflineRules) -> bool:
        """Whether the window has enough calls and enough failures to open a circuit."""
        return self.calls >= max(rules.min_calls, 1) and self.failures / self.calls >= rules.rate > 0

    def lacks_only_calls(self, rules: OfflineRules) -> bool:
        """Whether enough calls have failed for the rate, but too few calls were made.

        Then even a success can open the circuit. For example, the rule is 50 % of at least 20
        calls, and 10 of 12 calls have failed. After 8 more successes, 10 of 20 have failed, which
        is 50 %.
        """
        return self.calls < rules.min_calls and self.failures / rules.min_calls >= rules.rate > 0


class OfflineBreaker:
    def __init__(self, on_change: Callable[[str, str, str | None], None], late_rounds: LateRounds) -> None:
        """Begins closed.

        `on_change` gets the old state, the new state and the reason of each change. `late_rounds`
        counts the circuit's cancelled probes, and outlives this breaker.
        """
        self.state = "closed"
        self.reason: str | None = None
        # While open: when the breaker becomes half-open. While half-open: when another call may
        # probe although the running probe has not ended.
        self.retry_at = 0.0
        # The record (`Ticket`) of the running probe, or None. One probe is admitted at a time.
        self.probe: object = None
        # Whether the opening is inherited. That lasts until the breaker closes.
        self.inherited = False
        # `probes` knows whether the calls that begin together with a probe must wait for it.
        self.window, self.probes = Window(), Probes(late_rounds)
        self._on_change, self._late_rounds = on_change, late_rounds

    def enter(self, state: str, reason: str | None = None, retry_at: float = 0) -> None:
        """Changes to `state`, and forgets the counted calls and the running probe."""
        if state != self.state:
            self._on_change(self.state, state, reason)
        self.state, self.reason, self.retry_at, self.probe = state, reason, retry_at, None
        self.window = Window()
        self.probes = Probes(self._late_rounds, self.probes.siblings_wait and state != "closed")
        self.inherited &= state != "closed"

    def inherit(self, reason: str | None, retry_at: float) -> None:
        """Opens the breaker until `retry_at`, as an inherited opening."""
        self.enter("open", reason, retry_at)
        self.inherited = True

    def state_at(self, now: float) -> str:
        """Returns the state at the time `now`.

        An open breaker whose open period has ended becomes half-open. A probe that has run for 30 s
        no longer keeps other calls from probing.
        """
        if now >= self.retry_at:
            self.probe = None  # Another call may probe. A success of this probe still counts.
            if self.state == "open":
                self.enter("half_open", self.reason)
        return self.state

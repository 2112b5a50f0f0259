"""The state of the breaker that decides while the cluster cannot.

See "Offline breaker" in docs/internals/protocol.md. `decide.py` admits calls by it, and
the package `recorder` opens and closes it.
"""

from collections.abc import Callable

from .._outcome.verdict import Failure
from .late_rounds import LateRounds
from .probes import Probes
from .view import OfflineRules


class Window:
    """Counts the calls of the last `rules.window` seconds in ten steps, for a failure rate."""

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
        """Whether only the minimum of calls is lacking, so that a success can open the circuit."""
        return self.calls < rules.min_calls and self.failures / rules.min_calls >= rules.rate > 0


class OfflineBreaker:
    def __init__(self, on_change: Callable[[str, str, str | None], None], late_rounds: LateRounds) -> None:
        """`on_change` gets the old state, the new state and the reason of each change."""
        self.state = "closed"
        self.reason: str | None = None
        # When the breaker becomes half-open, or when another call may replace a hanging probe.
        self.retry_at = 0.0
        # The ticket of the running probe.
        self.probe: object = None
        self.inherited = False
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
        self.enter("open", reason, retry_at)
        self.inherited = True

    def count_for_rate(self, rules: OfflineRules, failure: Failure | None, now: float) -> None:
        """Opens a closed breaker if this call takes its failure rate to the threshold."""
        if self.state == "closed":
            self.window.add(1, bool(failure), rules, now)
            if self.window.reaches(rules):
                self.enter("open", failure.reason if failure else "too many calls fail", now + rules.open)

    def state_at(self, now: float) -> str:
        if now >= self.retry_at:
            self.probe = None  # Another call may probe. A success of this probe still counts.
            if self.state == "open":
                self.enter("half_open", self.reason)
        return self.state

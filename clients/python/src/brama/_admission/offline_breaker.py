"""The breaker that decides while the cluster cannot: "Offline" in docs/internals/protocol.md."""

from collections.abc import Callable

from .late_rounds import LateRounds
from .probes import Probes
from .view import OfflineRules


class Window:
    """Counts the recent calls of this process. It moves in steps of a tenth."""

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
        return self.calls >= max(rules.min_calls, 1) and self.failures / self.calls >= rules.rate > 0

    def lacks_only_calls(self, rules: OfflineRules) -> bool:
        """Whether the rate is reached with `min_calls`, even if the next calls succeed."""
        return self.calls < rules.min_calls and self.failures / rules.min_calls >= rules.rate > 0


class OfflineBreaker:
    def __init__(self, on_change: Callable[[str, str, str | None], None], late_rounds: LateRounds) -> None:
        self.state = "closed"
        self.reason: str | None = None
        self.retry_at = 0.0
        # The probe that has the only slot.
        self.probe: object = None
        # Whether a view, a hold or a suspension has opened it, and it has not closed since.
        self.inherited = False
        self.window, self.probes = Window(), Probes(late_rounds)
        self._on_change, self._late_rounds = on_change, late_rounds

    def enter(self, state: str, reason: str | None = None, retry_at: float = 0) -> None:
        if state != self.state:
            self._on_change(self.state, state, reason)
        self.state, self.reason, self.retry_at, self.probe = state, reason, retry_at, None
        self.window = Window()
        self.probes = Probes(self._late_rounds, self.probes.siblings_wait and state != "closed")
        self.inherited &= state != "closed"

    def inherit(self, reason: str | None, retry_at: float) -> None:
        self.enter("open", reason, retry_at)
        self.inherited = True

    def state_at(self, now: float) -> str:
        if now >= self.retry_at:
            self.probe = None  # This only frees the slot. A success of that probe still counts.
            if self.state == "open":
                self.enter("half_open", self.reason)
        return self.state

"""The breaker that decides while the cluster cannot."""

from collections import Counter
from collections.abc import Callable

from ._failure import Failure
from ._view import OfflineRules


class Breaker:
    def __init__(self, on_change: Callable[[str, str, str | None], None]) -> None:
        self.state = "closed"
        self.reason: str | None = None
        self.retry_at = 0.0
        self.probe: object = None
        self._on_change = on_change
        self._window: dict[int, Counter[str]] = {}

    def enter(self, state: str, reason: str | None = None, retry_at: float = 0) -> None:
        if state != self.state:
            self._on_change(self.state, state, reason)
        self.state, self.reason, self.retry_at, self.probe = state, reason, retry_at, None
        self._window.clear()

    def state_at(self, now: float) -> str:
        # This also gives up a probe that has not ended by `retry_at`.
        if self.state != "closed" and now >= self.retry_at:
            self.enter("half_open", self.reason)
        return self.state

    def reaches_rate(self, failure: Failure | None, rules: OfflineRules, now: float) -> bool:
        """Counts a call in the window, which moves in steps of a tenth."""
        step = int(now * 10 / rules.window)
        if step not in self._window:
            self._window = {s: calls for s, calls in self._window.items() if step - 10 < s < step}
            self._window[step] = Counter()
        self._window[step]["failures" if failure else "successes"] += 1
        calls = sum(counts.total() for counts in self._window.values())
        failures = sum(counts["failures"] for counts in self._window.values())
        return calls >= rules.min_calls and failures / calls >= rules.rate

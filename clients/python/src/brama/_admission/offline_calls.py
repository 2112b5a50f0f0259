"""Tells the cluster what the calls have shown while the client decided alone.

See "Offline probes" in docs/internals/mechanisms.md. Needs the client's lock.
"""

from collections import Counter

from .._base.wire import Json
from .view import View

_MAX_SUCCESSES = 2**31 - 1


class OfflineCalls:
    def __init__(self) -> None:
        # When the last successful probe began, and when the last failure ended.
        self.probed_at: float | None = None
        self.failed_at: float | None = None
        # The successes from the first such probe on, or since a later failure.
        self.successes = 0
        # The generation for the item that reports these calls. None until that item is due.
        self.generation: int | None = None

    def has_news(self) -> bool:
        return self.probed_at is not None or self.failed_at is not None

    def on_failure(self, now: float) -> None:
        self.failed_at, self.successes = now, 0

    def on_successes(self, count: int) -> None:
        if self.probed_at is not None and not self.generation:
            self.successes = min(self.successes + count, _MAX_SUCCESSES)

    def clear(self) -> None:
        self.successes = 0
        self.probed_at = self.failed_at = self.generation = None

    def on_online(self, view: View) -> bool:
        """Returns whether an item is due. A closed circuit or a mode needs none."""
        if not self.has_news() or view.admit not in ("none", "ask") or view.mode_until:
            self.clear()
        elif not self.generation:
            self.generation = view.generation
        return bool(self.generation)

    def take(self, now: float) -> Json | None:
        """Removes the item if it is due. It has ages instead of times, because clocks differ."""
        if not self.generation:
            return None
        times = {"probe_age_ms": self.probed_at, "failure_age_ms": self.failed_at}
        ages = {name: int((now - at) * 1000) for name, at in times.items() if at is not None}
        ages |= {"successes": self.successes} if self.successes else {}
        item = {"generation": self.generation, "summary": Counter[str](), "offline": ages}
        self.clear()
        return item

"""Tells the cluster what the calls have shown while the client decided alone.

While a client cannot reach the cluster, it is *offline*, and a breaker in its process decides. That
*offline breaker* tests the dependency with its own *probes*. These calls have no permission from
the cluster, so their ordinary report cannot close the cluster's circuit. If no further call came,
the circuit would stay down although this client has seen the recovery.

So the client remembers when its last successful probe began, when its last failure ended, and how
many calls have succeeded since. If the cluster returns and its circuit is still open or half-open,
the client adds one extra entry, an *item*, to its next report. For example, the item says: a probe
that began 4.2 s ago has succeeded, the last failure was 9.1 s ago, and 17 calls have succeeded. The
cluster judges whether that closes the circuit.

The item names the circuit's *generation*, a number that rises with each change of its state. All
methods need the lock of the client. See "Report an offline probe" in docs/internals/protocol.md.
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
        """Handles the return of the cluster.

        Returns whether an item is due. `view` is the cluster's message about the circuit. The item
        is due only if the view says open ("none") or half-open ("ask"), and no operator has forced
        that with a mode. Otherwise the calls are forgotten.
        """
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

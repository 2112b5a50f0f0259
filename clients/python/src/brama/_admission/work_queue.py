"""The work that circuits ask of the client's background threads.

A guarded call must not do I/O with the cluster. So a circuit only notes here what it needs, and
wakes one of two threads. The *reporter* sends outcomes and runs timers. The *requester* fetches
*views*, which say whether to admit a circuit's calls, and *permits*, which allow one call of a
half-open circuit.

The reporter sends a *regular* report about once a second, and an *early* one when a circuit asks.
Equal requests merge. For example, 100 failures of one circuit call `hurry` 100 times before the
reporter runs, and it sends one report.

All methods need the lock of the client.
"""

import os
from collections.abc import Callable
from math import inf

from .._base.jitter import jitter
from .._base.wire import Key


class WorkQueue:
    def __init__(
        self, regular_at: float, wake_reporter: Callable[[], None], wake_requester: Callable[[], None]
    ) -> None:
        self._wake_reporter, self._wake_requester = wake_reporter, wake_requester
        # The circuits to report now. True means that the report counts as a regular one, which has
        # the calls for failure rates.
        self.due: dict[Key, bool] = {}
        # Whether a busy node may delay that report for a moment.
        self.can_wait = True
        # When the next regular report is due.
        self.regular_at = regular_at
        # When the reporter must call `Gate.check`.
        self.checks: dict[Key, float] = {}
        # The circuits that need a view, and those that need the permit with this id.
        self.views: dict[Key, None] = {}
        self.permits: dict[Key, str] = {}

    def hurry(self, key: Key, can_wait: bool = False, regular: bool = False) -> None:
        """Asks for a report of this circuit now."""
        if not self.due or (self.can_wait and not can_wait):
            self._wake_reporter()
        self.due[key] = regular or self.due.get(key, False)
        self.can_wait &= can_wait

    def report_within(self, seconds: float, now: float) -> None:
        """Brings the next regular report forward, if it would come later than in `seconds`."""
        if now + seconds < self.regular_at:
            self.regular_at = now + jitter.random() * seconds
            self._wake_reporter()

    def check(self, key: Key, at: float) -> None:
        """Asks for a call of the circuit's `Gate.check` at this time, unless one comes earlier."""
        if at < self.checks.get(key, inf):
            self.checks[key] = at
            self._wake_reporter()

    def fetch_view(self, key: Key) -> None:
        self.views[key] = None
        self._wake_requester()

    def acquire(self, key: Key) -> None:
        """Asks for a permit, with a new random id, unless the circuit is asking already."""
        if key not in self.permits:
            self.permits[key] = os.urandom(16).hex()
            self._wake_requester()

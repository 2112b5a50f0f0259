"""The work that circuits ask of the client's background threads. Equal requests merge.

The reporter sends outcomes, and runs the circuits' timers. The requester fetches views and permits.
Needs the client's lock.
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
        # The circuits to report now. The value says whether the report is a regular one.
        self.due: dict[Key, bool] = {}
        # Whether a busy node may delay that report for a moment. All requests must have allowed it.
        self.can_wait = True
        self.regular_at = regular_at
        # For each circuit, when the reporter must run its timers, which `Gate.check` does.
        self.checks: dict[Key, float] = {}
        # The circuits that need a view, as an ordered set.
        self.views: dict[Key, None] = {}
        # The circuits that need a permit, each with the id that the client has chosen for it.
        self.permits: dict[Key, str] = {}

    def flush_early(self, key: Key, can_wait: bool = False, regular: bool = False) -> None:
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
        """Asks the reporter to run the circuit's timers at the time `at` at the latest."""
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

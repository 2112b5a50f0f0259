"""The work that circuits ask of the session. All methods need the lock of the client."""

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
        # The circuits to report. The value says whether the report is a regular one.
        self.due: dict[Key, bool] = {}
        self.can_wait = True
        self.regular_at = regular_at
        # When the reporter must call `Gate.check`.
        self.checks: dict[Key, float] = {}
        # The circuits that need a view, and those that need the permit with this id.
        self.views: dict[Key, None] = {}
        self.permits: dict[Key, str] = {}

    def hurry(self, key: Key, can_wait: bool = False, regular: bool = False) -> None:
        if not self.due or (self.can_wait and not can_wait):
            self._wake_reporter()
        self.due[key] = regular or self.due.get(key, False)
        self.can_wait &= can_wait

    def report_within(self, seconds: float, now: float) -> None:
        if now + seconds < self.regular_at:
            self.regular_at = now + jitter.random() * seconds
            self._wake_reporter()

    def check(self, key: Key, at: float) -> None:
        if at < self.checks.get(key, inf):
            self.checks[key] = at
            self._wake_reporter()

    def fetch_view(self, key: Key) -> None:
        self.views[key] = None
        self._wake_requester()

    def acquire(self, key: Key) -> None:
        if key not in self.permits:
            self.permits[key] = os.urandom(16).hex()
            self._wake_requester()

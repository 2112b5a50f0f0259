"""The work that circuits ask of the client's background threads. Equal requests merge.

The reporter sends outcomes, and runs the circuits' timers. The requester fetches views and permits.
Needs the client's lock.
"""

import os
from collections.abc import Callable
from heapq import heappop, heappush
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
        # The circuits that can have something for a regular report. Calls add theirs without the
        # lock, so iterate only over a copy.
        self.busy: set[Key] = set()
        # The most seconds between two regular reports, for the circuits whose views state them.
        self.intervals: dict[Key, float] = {}
        # For each circuit, when the reporter must run its timers, which `Gate.check` does. The heap
        # has the same times, and outdated ones. The ids in it break ties.
        self._checks: dict[Key, float] = {}
        self._heap: list[tuple[float, int, Key]] = []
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

    def set_interval(self, key: Key, seconds: float, now: float) -> None:
        """Makes regular reports come at least this often. Infinity removes the circuit's demand."""
        self.intervals[key] = seconds
        if seconds == inf:
            del self.intervals[key]
        if now + seconds < self.regular_at:
            self.regular_at = now + jitter.random() * seconds
            self._wake_reporter()

    def check(self, key: Key, at: float) -> None:
        """Asks the reporter to run the circuit's timers at the time `at` at the latest."""
        if at < self._checks.get(key, inf):
            if at < self.next_check_at():
                self._wake_reporter()
            self._checks[key] = at
            heappush(self._heap, (at, id(key), key))

    def next_check_at(self) -> float:
        return self._heap[0][0] if self._heap else inf

    def take_checks(self, now: float) -> list[Key]:
        """Removes the checks that are due, and returns their circuits."""
        keys = []
        while self.next_check_at() <= now:
            at, _, key = heappop(self._heap)
            if self._checks.get(key) == at:
                del self._checks[key]
                keys.append(key)
        return keys

    def fetch_view(self, key: Key) -> None:
        self.views[key] = None
        self._wake_requester()

    def acquire(self, key: Key) -> None:
        """Asks for a permit, with a new random id, unless the circuit is asking already."""
        if key not in self.permits:
            self.permits[key] = os.urandom(16).hex()
            self._wake_requester()

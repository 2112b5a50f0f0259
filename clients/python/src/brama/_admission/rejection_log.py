"""Logs when this process starts and stops rejecting the calls of a circuit.

A circuit gets at most one such pair of lines in a period. When the lines of a period are used up,
further circuits are only counted: "30 more circuits reject calls".

A log handler is code of the program, and must not run under the client's lock. So `note` and
`check` only queue lines, and `write` logs them later.
"""

import logging
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from typing import Protocol

from .._base.log import log
from .._outcome.verdict import Failure

# The seconds of a period, and the line budget of each period.
_PERIOD, _MAX_LINES = 10, 20
# A line that must wait is tried again after this many seconds at the earliest.
_CHECK_GAP = 1


class Mutex(Protocol):
    def acquire(self, blocking: bool) -> bool: ...

    def release(self) -> None: ...


@dataclass(eq=False, slots=True)
class Rejections:
    circuit: str
    # The cause of the last rejection and its explanation. None while all calls are admitted.
    cause: tuple[str, str] | None = None
    # This process's recent failure. By default, only the log has its text.
    failure: Failure | None = None
    # Whether the last thing that the log has said about the circuit is that it rejects calls.
    logged: bool = False
    # Whether the circuit was named when its rejections began. Otherwise it was counted.
    named: bool = False
    # Until this time, new rejections of the circuit get no line.
    quiet_until: float = -inf


class RejectionLog:
    """`note` and `check` need the lock of the client. `write` must not have it."""

    def __init__(self, wake: Callable[[], None], writer: Mutex) -> None:
        """`wake` tells a background thread that `due_at` has become earlier."""
        self.due_at = inf
        self._wake = wake
        self._lines: deque[tuple[int, str, tuple[object, ...]]] = deque()
        self._writer = writer
        # The circuits whose change is not in the log yet, as an ordered set.
        self._waiting: dict[Rejections, None] = {}
        # The lines that are left in this period, and the end of the period.
        self._lines_left, self._period_until = 0, -inf
        # The circuits without a line in this period. True counts those that reject calls.
        self._counts = Counter[bool]()

    def note(self, rejections: Rejections, cause: tuple[str, str] | None, now: float) -> None:
        """Notes the cause of a rejection, or with None that the circuit admits all calls again."""
        changes = (cause is None) != (rejections.cause is None)
        rejections.cause = cause
        if changes:
            self._update(rejections, now)

    def check(self, now: float) -> None:
        """Queues the lines that had to wait. Call it at `due_at`."""
        self._begin_period(now)
        self.due_at = self._period_until if self._counts else inf
        waiting, self._waiting = self._waiting, {}
        for rejections in waiting:
            self._update(rejections, now)

    def write(self) -> None:
        """Logs the queued lines. To keep their order, a second thread leaves them to the first."""
        while self._lines and self._writer.acquire(blocking=False):
            try:
                while self._lines:
                    level, message, arguments = self._lines.popleft()
                    log.log(level, message, *arguments)
            finally:
                self._writer.release()

    def _update(self, rejections: Rejections, now: float) -> None:
        """Brings the log up to date for one circuit: by a line, by a count, or later."""
        self._begin_period(now)
        if (rejects := rejections.cause is not None) == rejections.logged:
            return
        # The end of a named circuit waits for a free line. Merely counting it would leave "rejects
        # calls" as its last line.
        if now < rejections.quiet_until or (not rejects and rejections.named and not self._lines_left):
            self._waiting[rejections] = None
            self._check_at(max(rejections.quiet_until if rejects else self._period_until, now + _CHECK_GAP))
            return
        rejections.logged = rejects
        if rejects:
            rejections.named = self._lines_left > 0
        else:
            rejections.quiet_until = now + _PERIOD
        if not rejections.named:
            self._counts[rejects] += 1
            self._check_at(self._period_until)
            return
        self._lines_left -= 1
        if cause := rejections.cause:
            line, details = "the circuit %s rejects calls (%s): %s", [*cause]
            if failure := rejections.failure:
                line, details = (
                    f"{line}. The last failure in this process: %s",
                    [*cause, failure.cleaned_text],
                )
            self._add(logging.WARNING, line, rejections.circuit, *details)
        else:
            self._add(logging.INFO, "the circuit %s admits calls again", rejections.circuit)

    def _begin_period(self, now: float) -> None:
        if now >= self._period_until:
            self._lines_left, self._period_until = _MAX_LINES, now + _PERIOD
            if count := self._counts.pop(True, 0):
                self._add(logging.WARNING, "%d more circuits reject calls", count)
            if count := self._counts.pop(False, 0):
                self._add(logging.INFO, "%d more circuits admit calls again", count)

    def _add(self, level: int, message: str, *arguments: object) -> None:
        self._lines.append((level, message, arguments))
        self._check_at(-inf)

    def _check_at(self, at: float) -> None:
        if at < self.due_at:
            self.due_at = at
            self._wake()

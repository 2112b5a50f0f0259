"""Time limits in asyncio, trio and gevent, without imports of these.

A timer of asyncio costs more than the rest of a call. So the limits of a loop share one timer, and
only those that outlast it get their own.
"""

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import Context
from math import inf
from typing import Any
from weakref import ref

from .._base.loops import asyncio_loop
from .._errors import CallTimeout

# Makes the error of a call that has passed its limit.
Timeout = Callable[[], CallTimeout]
# Moves the end of a limit to so many seconds from now, which can be infinite.
Reschedule = Callable[[float], None]
# Nothing cancels a shared timer. This bounds their number, whatever the timeouts are.
_LONGEST_SHARED_SECONDS = 1


def cancel_after(seconds: float, timeout: Timeout) -> AbstractContextManager[Reschedule]:
    """Cancels what the task awaits in the block after `seconds`, and then raises the error."""
    loop = asyncio_loop()
    return _AsyncioLimit(loop, seconds, timeout) if loop else _trio_limit(seconds, timeout)


@contextmanager
def interrupt_after(seconds: float, timeout: Timeout) -> Iterator[Reschedule]:
    """Raises the error in the block of a greenlet after `seconds`."""
    timer = sys.modules["gevent"].Timeout()

    def reschedule(seconds: float) -> None:
        nonlocal timer
        timer.close()
        timer = timer.start_new(seconds if seconds < inf else None)

    try:
        reschedule(seconds)
        yield reschedule
    except BaseException as raised:
        if raised is timer:
            raise timeout() from raised
        raise
    finally:
        timer.close()


@contextmanager
def _trio_limit(seconds: float, timeout: Timeout) -> Iterator[Reschedule]:
    with sys.modules["trio"].move_on_after(seconds) as scope:
        yield lambda seconds: setattr(scope, "deadline", sys.modules["trio"].current_time() + seconds)
    if scope.cancelled_caught:
        raise timeout()


class _AsyncioLimit:
    __slots__ = ("_deadline", "_earlier", "_expired", "_loop", "_shared", "_task", "_timeout", "_timer")

    def __init__(self, loop: Any, seconds: float, timeout: Timeout) -> None:
        self._loop, self._timeout, self._expired = loop, timeout, False
        self._deadline = loop.time() + seconds
        self._timer: Any = None

    def __enter__(self) -> Reschedule:
        loop = self._loop
        task = self._task = sys.modules["asyncio"].current_task(loop)
        self._earlier = task.cancelling() if task else 0
        shared = _thread.newest()
        if not shared or shared.loop is not loop or self._deadline < shared.at:
            shared = _SharedTimer(loop, self._deadline)
            _thread.newest = ref(shared)
        self._shared = shared
        shared.limits[self] = None
        return self

    def __call__(self, seconds: float) -> None:
        """Reschedules the limit. A generator can continue in another task, so it follows that."""
        if not self._expired:
            self.__exit__(None, None, None)
            self._deadline = self._loop.time() + seconds
            self._task = sys.modules["asyncio"].current_task(self._loop) or self._task
            if seconds < inf:
                self._timer = self._loop.call_at(self._deadline, self._expire)

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        self._shared.limits.pop(self, None)
        if self._timer:
            self._timer.cancel()
        if self._expired:
            is_only_cause = not self._task or self._task.uncancel() <= self._earlier
            if is_only_cause and isinstance(error, sys.modules["asyncio"].CancelledError):
                raise self._timeout() from error

    def outlast(self, now: float) -> None:
        """Follows the end of its shared timer."""
        if now >= self._deadline:
            self._expire()
        elif self._deadline < inf:
            self._timer = self._loop.call_at(self._deadline, self._expire)

    def _expire(self) -> None:
        self._expired = self._task.cancel()


class _SharedTimer:
    """Stands for the limits of a loop that end at the time `at` or later."""

    def __init__(self, loop: Any, deadline: float) -> None:
        self.loop, self.at = loop, min(deadline, loop.time() + _LONGEST_SHARED_SECONDS)
        # The limits whose blocks run, as an ordered set.
        self.limits: dict[_AsyncioLimit, None] = {}
        # The timer outlasts the call, and must not keep that call's context variables.
        loop.call_at(self.at, self._end, context=Context())

    def _end(self) -> None:
        now = max(self.at, self.loop.time())  # A timer can be ahead of the clock by its rounding.
        limits, self.limits, self.at = self.limits, {}, inf
        for limit in tuple(limits):
            limit.outlast(now)


class _Thread(threading.local):
    def __init__(self) -> None:
        # The reference is weak, because a closed loop and its tasks must become garbage.
        self.newest: Callable[[], _SharedTimer | None] = lambda: None


_thread = _Thread()

"""Waits and time limits in threads, asyncio, trio and gevent, without imports of these."""

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from .._base.loops import asyncio_loop, gevent_loop, trio_token
from .._errors import CallTimeout


class Wakeup:
    """Lets any thread end the wait of a thread."""

    def __init__(self) -> None:
        self._event = threading.Event()
        self.wake = self._event.set

    def wait(self, seconds: float) -> None:
        self._event.wait(seconds)
        self._event.clear()


class AsyncWakeup:
    """Lets any thread end the wait of a task of asyncio or trio."""

    def __init__(self) -> None:
        self._loop, token = asyncio_loop(), trio_token()
        if not (self._loop or token):
            raise RuntimeError("an `async` guarded call needs asyncio or trio")
        self._library = sys.modules["asyncio" if self._loop else "trio"]
        self._call_soon = self._loop.call_soon_threadsafe if self._loop else token.run_sync_soon
        self._event = self._library.Event()

    def wake(self) -> None:
        with suppress(RuntimeError):  # The loop is closed.
            self._call_soon(lambda: self._event.set())

    async def wait(self, seconds: float) -> None:
        if self._loop:
            timer = self._loop.call_later(seconds, self._event.set)
            try:
                await self._event.wait()
            finally:
                timer.cancel()
        else:
            with self._library.move_on_after(max(seconds, 0)):
                await self._event.wait()
        self._event = self._library.Event()


@contextmanager
def cancel_after(seconds: float, error: CallTimeout) -> Iterator[None]:
    """Cancels what the task awaits in the block after `seconds`, and then raises `error`."""
    if not (loop := asyncio_loop()):
        with sys.modules["trio"].move_on_after(seconds) as scope:
            yield
        if scope.cancelled_caught:
            raise error
        return
    asyncio = sys.modules["asyncio"]
    task = asyncio.current_task()
    # Python 3.10 does not count the requests to cancel a task.
    earlier, uncancel = getattr(task, "cancelling", int)(), getattr(task, "uncancel", int)
    expired: list[bool] = []
    timer = loop.call_later(seconds, lambda: expired.append(task.cancel()))
    try:
        yield
    except asyncio.CancelledError as cancelled:
        if expired and expired.pop() and uncancel() <= earlier:
            raise error from cancelled
        raise
    finally:
        timer.cancel()
        if expired:
            uncancel()


@contextmanager
def interrupt_after(seconds: float, error: CallTimeout) -> Iterator[None]:
    """With gevent, raises `error` in the block after `seconds`. Nothing can interrupt a thread."""
    if not gevent_loop():
        yield
        return
    with sys.modules["gevent"].Timeout(seconds) as timeout:
        try:
            yield
        except BaseException as raised:
            if raised is timeout:
                raise error from raised
            raise

"""Waits in threads, asyncio, trio and gevent, without imports of these."""

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from .._admission.gate import Gate
from .._base.loops import asyncio_loop, trio_token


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
def waiting(gate: Gate, waiters: set[Callable[[], None]], wakeup: Wakeup | AsyncWakeup) -> Iterator[None]:
    """Adds `wakeup` to these waiters, so that each change of the circuit ends its wait."""
    try:
        with gate.shared.lock:
            waiters.add(wakeup.wake)
        yield
    finally:
        with gate.shared.lock:
            waiters.discard(wakeup.wake)

"""Clocks that only the test moves."""

import asyncio
import selectors
from collections.abc import Awaitable
from contextlib import closing
from typing import Any

from brama import Circuit


class Clock:
    """Replaces the time of a circuit's standalone client, and of the event loop of `run`."""

    def __init__(self, circuit: Circuit) -> None:
        self.now = 0.0
        circuit._gate().shared.now = lambda: self.now

    def advance(self, seconds: float) -> None:
        self.now += seconds

    def run[T](self, main: Awaitable[T]) -> T:
        """Is like `asyncio.run`, but the time jumps to the next timer whenever all tasks wait."""
        with closing(_Loop(self)) as loop:
            try:
                return loop.run_until_complete(main)
            finally:
                if tasks := asyncio.all_tasks(loop):
                    for task in tasks:
                        task.cancel()
                    loop.run_until_complete(asyncio.gather(*tasks, return_exceptions=True))


class _Selector(selectors.SelectSelector):
    """Moves the time forward, and never waits."""

    def __init__(self, clock: Clock) -> None:
        super().__init__()
        self._clock = clock

    def select(self, timeout: float | None = None) -> Any:
        assert timeout is not None, "all tasks wait forever"
        self._clock.advance(timeout)
        return []


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        super().__init__(_Selector(clock))

    def time(self) -> float:
        return self._clock.now

"""Detects times in which the process or an event loop did not run.

A timeout during such a pause is not the dependency's fault, and must not open the circuit for the
whole fleet. See "Lost time" in docs/internals/protocol.md.
"""

import _thread
import sys
import time
from contextlib import suppress
from contextvars import Context
from math import inf
from typing import Any
from weakref import WeakKeyDictionary

from .clock import real_time
from .loops import gevent_loop

# A stall looks up to one tick shorter than it is.
_TICK = 0.1
# A tick that is this late shows a stall. From `_PAUSE` on, it shows a pause of the process.
_STALL, _PAUSE = 0.25, 3
_MAX_STALLS = 256


class Ticks:
    """The late ticks of one timer. All threads use it without a lock."""

    def __init__(self, due: float) -> None:
        self.due = due
        # The id of the task that keeps the loop from its tick. None until `Stalls` has looked.
        self.blocker: int | None = None
        # Maps the beginning of each stall to its end and its blocker.
        self._stalls: dict[float, tuple[float, int | None]] = {}

    def tick(self) -> None:
        due, now = self.due, real_time()
        if now - due >= _STALL:
            self._stalls = dict(list(self._stalls.items())[-_MAX_STALLS:]) | {due: (now, self.blocker)}
        self.due, self.blocker = now + _TICK, None

    def stalled(self, began: float, now: float, task: int, ongoing: bool) -> float:
        """The seconds of stalls since `began`, except for those that `task` has caused."""
        due, blocker, stalls = self.due, self.blocker, self._stalls
        if ongoing and now - due >= _STALL:
            stalls = {due: (now, blocker)} | stalls
        return sum(
            min(end, now) - max(start, began)
            for start, (end, cause) in stalls.items()
            if end > began and start < now and cause != task
        )


class Stalls:
    """Measures stalls with a timer in a native thread, which no blocking function delays."""

    def __init__(self) -> None:
        # From this time on, a call must ask `take_pause` before it relies on a view.
        self.trusted_until = inf
        self.resumed_at = -inf
        self._process = Ticks(inf)
        self._loops: WeakKeyDictionary[Any, Ticks] = WeakKeyDictionary()
        self._hub: Ticks | None = None
        self._hub_timer: Any = None
        self._taken = -inf
        self._processor_time = 0.0
        self._stop: Any = None
        self._done: Any = None

    def start(self) -> None:
        start_thread, new_lock = _native("start_new_thread"), _native("allocate_lock")
        stop, done = new_lock(), new_lock()
        stop.acquire()
        done.acquire()

        def run() -> None:
            try:
                while not stop.acquire(timeout=_TICK):
                    self._tick()
                    self._find_blockers()
            finally:
                done.release()

        start_thread(run, ())
        self._stop, self._done = stop, done
        self._tick()
        if loop := gevent_loop():
            # With this priority, the tick comes before the timeouts that a stall has made due.
            self._hub = Ticks(real_time() + _TICK)
            self._hub_timer = loop.timer(_TICK, _TICK, ref=False, priority=2)
            self._hub_timer.start(self._hub.tick)

    def stop(self, timeout: float) -> None:
        stop, self._stop = self._stop, None
        if stop:
            stop.release()
            self._done.acquire(timeout=max(timeout, 0))
        if self._hub_timer:
            self._hub_timer.stop()
        self.trusted_until = self._process.due = inf

    def of_loop(self, loop: Any) -> Ticks | None:
        """The ticks of the running loop of asyncio. They begin with its first guarded call."""
        ticks = self._loops.get(loop)
        if ticks is None and self._stop:
            ticks = self._loops[loop] = Ticks(real_time() + _TICK)
            loop.call_later(_TICK, self._tick_loop, loop, ticks, context=Context())
        return ticks

    def stalled(self, began: float, now: float, loop: Ticks | None, task: int) -> float:
        """The seconds since `began` that a call has lost. Its own blocking is no loss."""
        lost = self._process.stalled(began, now, task, ongoing=True)
        if loop := loop or self._hub:
            lost = max(lost, loop.stalled(began, now, task, ongoing=loop.blocker is not None))
        return lost

    def take_pause(self) -> bool:
        """Whether the process has been paused. It is true once for each pause."""
        self._tick()
        taken, self._taken = self._taken, self.resumed_at
        self._tick()
        return taken != self._taken

    def _tick(self) -> None:
        if not self._stop:
            return
        now, processor_time = real_time(), time.process_time()
        late = now - self._process.due
        # A function that keeps the GIL delays the tick, too, but it uses the processor.
        if late >= _PAUSE and processor_time - self._processor_time < late / 4:
            self.resumed_at = now
        self._process.tick()
        self._processor_time = processor_time
        self.trusted_until = now + _TICK + _PAUSE if self._taken == self.resumed_at else -inf

    def _tick_loop(self, loop: Any, ticks: Ticks) -> None:
        ticks.tick()
        if self._stop:
            loop.call_later(_TICK, self._tick_loop, loop, ticks)

    def _find_blockers(self) -> None:
        with suppress(RuntimeError):  # Another thread has added a loop.
            for loop, ticks in list(self._loops.items()):
                if real_time() > ticks.due:
                    ticks.blocker = id(sys.modules["asyncio"].current_task(loop))


def _native(name: str) -> Any:
    """A function of `_thread` as it is without gevent and eventlet."""
    if monkey := sys.modules.get("gevent.monkey"):
        return monkey.get_original("_thread", name)
    patcher = sys.modules.get("eventlet.patcher")
    return getattr(patcher.original("_thread") if patcher else _thread, name)

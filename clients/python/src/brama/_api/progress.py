"""Tells a caller's block that hangs from one that only lasts long, as the reader of a stream does.

A block makes progress if its task, or a task for which that waits, begins another wait.
"""

import gc
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from operator import is_
from types import AsyncGeneratorType, CoroutineType, FrameType, GeneratorType
from typing import Any

from .._base.loops import asyncio_loop, trio_token

_LOOKS_PER_TIMEOUT = 4
_MAX_TASKS = 64
_PREFIXES = {CoroutineType: "cr", GeneratorType: "gi", AsyncGeneratorType: "ag"}
# Only the garbage collector can tell which coroutine or generator these types run.
_WRAPPERS = ("coroutine_wrapper", "async_generator_asend", "async_generator_athrow")
# `wait`, `wait_for` and the exit of a task group have their tasks only in their variables.
_JOINS = ("_wait", "wait_for", "__aexit__", "_aexit")
# These drivers wake up at intervals while a query hangs. So each of their calls is one wait.
_POLLING_DRIVERS = ("psycopg", "pymongo")
# Gives an object that stands for the current wait of a task, and the tasks for which it waits.
_WaitOf = Callable[[Any], tuple[object, list[Any]]]


class Progress:
    """Looks at the current task a few times in each `timeout`, until `stop` or the call's end."""

    def __init__(self, timeout: float, now: Callable[[], float], has_ended: Callable[[], bool]) -> None:
        self._timeout, self._now, self._has_ended = timeout, now, has_ended
        self._moved_at = now()
        self._waits: list[object] = []
        self._has_hung = self._has_resumed = False
        self._timer: Any = None
        if loop := asyncio_loop():
            if task := sys.modules["asyncio"].current_task():
                self._timer = loop.call_later(timeout / _LOOKS_PER_TIMEOUT, self._watch_asyncio, task)
        elif trio_token():
            trio = sys.modules["trio"]
            self._timer = trio.CancelScope()
            task = trio.lowlevel.current_task()
            wait_of = partial(_trio_wait, task.child_nurseries)
            trio.lowlevel.spawn_system_task(self._watch_trio, task, wait_of, self._timer)

    def hangs(self) -> bool:
        """Whether the block has made no progress for `timeout`."""
        return self._now() - self._moved_at >= self._timeout

    def stop(self) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer, self._waits, self._has_ended = None, [], lambda: True

    def _watch_asyncio(self, task: Any) -> None:
        self._timer = None
        if not (task.done() or self._has_ended()):
            self._look(task, _asyncio_wait)
            delay = self._timeout / _LOOKS_PER_TIMEOUT
            self._timer = task.get_loop().call_later(delay, self._watch_asyncio, task)

    async def _watch_trio(self, task: Any, wait_of: _WaitOf, scope: Any) -> None:
        with scope:
            while not self._has_ended():
                await sys.modules["trio"].sleep(self._timeout / _LOOKS_PER_TIMEOUT)
                self._look(task, wait_of)

    def _look(self, task: Any, wait_of: _WaitOf) -> None:
        tasks, waits = [task], []
        with suppress(Exception):  # The event loop must get no error from a task of another kind.
            for each in tasks:
                wait, awaited_tasks = wait_of(each)
                waits.append(wait)
                tasks += awaited_tasks[: _MAX_TASKS - len(tasks)]
        before, self._waits = self._waits, waits
        is_same = len(waits) == len(before) and all(map(is_, waits, before, strict=True))
        has_moved = bool(before) and not is_same
        # A cancellation also moves a block that has hung. So such a block must last one more look.
        if self._has_resumed or (has_moved and not self._has_hung):
            self._moved_at = self._now()
        self._has_resumed = has_moved and self._has_hung
        self._has_hung = not has_moved and self.hangs()


def _asyncio_wait(task: Any) -> tuple[object, list[Any]]:
    if not hasattr(task, "get_coro"):  # A future, which `gather` can have made.
        return task, [child for child in getattr(task, "_children", ()) if not child.done()]
    wait, frame = _innermost_wait(task.get_coro())
    if _package_of(frame) in _POLLING_DRIVERS:
        return wait, []
    awaited = [task._fut_waiter] if getattr(task, "_fut_waiter", None) is not None else []
    if frame and frame.f_code.co_name in _JOINS and _package_of(frame) in ("asyncio", "anyio"):
        names = frame.f_locals
        awaited += names.get("fs") or getattr(names.get("self"), "_tasks", ())
        awaited += [names["fut"]] if "fut" in names else []
    return wait, [each for each in awaited if not each.done()]


def _trio_wait(around_the_block: list[Any], task: Any) -> tuple[object, list[Any]]:
    wait, _ = _innermost_wait(task.coro)
    nurseries = (nursery for nursery in task.child_nurseries if nursery not in around_the_block)
    return wait, [child for nursery in nurseries for child in nursery.child_tasks]


def _innermost_wait(coroutine: Any) -> tuple[object, FrameType | None]:
    """The last object in a chain of `await`s, which is new for each wait, and the last frame."""
    wait, frame = coroutine, None
    while True:
        if type(coroutine).__name__ in _WRAPPERS:
            coroutine = next((each for each in gc.get_referents(coroutine) if type(each) in _PREFIXES), None)
        if not (prefix := _PREFIXES.get(type(coroutine))):
            return wait, frame
        frame = getattr(coroutine, f"{prefix}_frame")
        coroutine = getattr(coroutine, "gi_yieldfrom" if prefix == "gi" else f"{prefix}_await")
        if coroutine is None or _package_of(frame) in _POLLING_DRIVERS:
            return wait, frame
        wait = coroutine


def _package_of(frame: FrameType | None) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0] if frame else ""

"""The work of a call, and the events that it prints. See ../README.md."""

import asyncio
import json
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from queue import SimpleQueue
from typing import Any

from error_shapes import SHAPES

# It starts a thread only if none is idle, and no work waits for one.
THREADS = ThreadPoolExecutor(10_000)
_output = threading.Lock()


def emit(event: str, **fields: object) -> None:
    line = json.dumps({"event": event} | fields)
    with _output:
        print(line, flush=True)


def _effect(call: str, name: str) -> None:
    emit("effect", call=call, name=name)


class WorkError(ConnectionError):
    pass


def _getter(name: str, value: object = None) -> property:
    def get(error: GetterError) -> object:
        _effect(error.call, name)
        return value

    return property(get)


class GetterError(Exception):
    status = _getter("status", 503)
    code, headers, details = _getter("code"), _getter("headers"), _getter("details")
    data, body, response = _getter("data"), _getter("body"), _getter("response")

    def __init__(self, call: str) -> None:
        super().__init__("unavailable")
        self.call = call


class Work:
    """Each step has a form for tasks, and one for threads."""

    def __init__(self, call: str, kind: str, shape: str = "") -> None:
        self._call, self._kind, self._shape = call, kind, shape
        self._gate, self._blocking_gate = asyncio.Event(), threading.Event()
        # An empty message is the last one.
        self._messages: asyncio.Queue[str] = asyncio.Queue()
        self._blocking_messages: SimpleQueue[str] = SimpleQueue()
        self.raised: Exception | None = None

    def release(self) -> None:
        self._gate.set()
        self._blocking_gate.set()
        self.feed("")

    def feed(self, message: str = "message") -> None:
        self._messages.put_nowait(message)
        self._blocking_messages.put(message)

    async def rows(self) -> AsyncIterator[Any]:
        """The work as a generator, which passes each message on."""
        if self._kind == "progress":
            emit("began", call=self._call)
            while message := await self._wait(self._messages.get):
                yield message
            yield "value"
        else:
            yield await self.body()
        await self.clean_up()

    def rows_blocking(self) -> Iterator[Any]:
        if self._kind == "progress":
            emit("began", call=self._call)
            yield from iter(self._blocking_messages.get, "")
            yield "value"
        else:
            yield self.body_blocking()
        self.clean_up_blocking()

    async def run(self) -> Any:
        result = await self.body()
        await self.clean_up()
        return result

    async def body(self) -> Any:
        emit("began", call=self._call)
        if self._kind == "later":
            return asyncio.create_task(self._finish())
        return "value" if self._kind == "cleanup" else await self._finish()

    async def clean_up(self) -> None:
        if self._kind == "cleanup":
            await self._finish()

    def run_blocking(self) -> Any:
        result = self.body_blocking()
        self.clean_up_blocking()
        return result

    def body_blocking(self) -> Any:
        emit("began", call=self._call)
        if self._kind == "later":
            return THREADS.submit(self._finish_blocking)
        return "value" if self._kind == "cleanup" else self._finish_blocking()

    def clean_up_blocking(self) -> None:
        if self._kind == "cleanup":
            self._finish_blocking()

    async def _finish(self) -> object:
        while self._kind == "progress" and await self._wait(self._messages.get):
            pass
        await self._wait(self._gate.wait)
        return self._result()

    async def _wait(self, wait: Callable[[], Awaitable[object]]) -> object:
        try:
            return await wait()
        except asyncio.CancelledError:
            _effect(self._call, "cancelled")
            raise

    def _finish_blocking(self) -> object:
        while self._kind == "progress" and self._blocking_messages.get():
            pass
        self._blocking_gate.wait()
        return self._result()

    def _result(self) -> object:
        if self._kind == "raises":
            try:
                return SHAPES[self._shape](partial(_effect, self._call))
            except Exception as error:
                self.raised = error
                raise
        if self._kind == "getters":
            raise GetterError(self._call)
        if self._kind in ("fails", "later"):
            raise WorkError("failed")
        return "value"


class Nested(Work):
    """Only makes the call that does the work."""

    def __init__(self, inner_call: Callable[[], Any]) -> None:
        super().__init__("", "nested")
        self._inner_call = inner_call

    async def body(self) -> Any:
        return await self._inner_call()

    def body_blocking(self) -> Any:
        return self._inner_call()


async def consume(result: object) -> object:
    """Waits for work that ends later."""
    return await asyncio.wrap_future(result) if isinstance(result, Future | asyncio.Future) else result

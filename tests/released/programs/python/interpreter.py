"""Makes the calls that the runner of the comparison commands. See ../README.md."""

import asyncio
import gc
import json
import logging
import os
import resource
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from error_shapes import SHAPES
from guarded_work import THREADS, GetterError, Nested, Work, WorkError, consume, emit
from ways import WAYS, Caller

import brama

Command = dict[str, Any]
# The first type that matches says what a caller has got.
ERRORS = {
    WorkError: "error",
    GetterError: "error",
    brama.Rejected: "rejected",
    brama.CallTimeout: "timeout",
    asyncio.TimeoutError: "limit",
}


class Declared(NamedTuple):
    client: str
    circuit: brama.Circuit
    caller: Caller
    blocks: bool
    calls: list[str]


class Interpreter:
    """Each command is a method. Those with an answer can block, so they run in threads."""

    def __init__(self) -> None:
        self._clients: dict[str, brama.Client] = {}
        self._standalone: set[str] = set()
        self._circuits: dict[str, Declared] = {}
        self._calls: dict[str, tuple[Work, asyncio.Task[object]]] = {}
        self._shared_loop = asyncio.get_running_loop()
        # The event loop of each circuit and call.
        self._loops: dict[str, asyncio.AbstractEventLoop] = {}

    def obey(self, command: Command) -> None:
        if command["do"] == "ping":
            self._shared_loop.call_soon_threadsafe(partial(emit, "done", id=command["id"]))
        elif "id" in command:
            THREADS.submit(answer, getattr(self, command["do"]), command)
        else:
            if "circuit" in command:
                self._loops |= dict.fromkeys(command["calls"], self._loop_of(command["circuit"]))
            # All calls of a command belong to one circuit.
            if loop := self._loops.get(command["calls"][0]):
                loop.call_soon_threadsafe(getattr(self, command["do"]), command)

    def _loop_of(self, name: str) -> asyncio.AbstractEventLoop:
        """A guarded `def` can block its loop for a permit, which must delay no other circuit."""
        if name not in self._loops:
            declared = self._circuits[name]
            needs_permits = declared.client not in self._standalone and declared.circuit.state == "half_open"
            self._loops[name] = start_loop() if needs_permits else self._shared_loop
        return self._loops[name]

    def connect(self, command: Command) -> None:
        if standalone := command["endpoint"] is None:
            self._standalone.add(command["client"])
        self._clients[command["client"]] = brama.Client(
            command["endpoint"],
            standalone=standalone,
            on_call=lambda circuit, outcome, _: emit("counted", circuit=circuit.name, outcome=outcome),
        )

    def declare(self, command: Command) -> None:
        client, way = command["client"], WAYS[command["way"]]
        policy = brama.Policy(adaptive=command["adaptive"], max_attempts=command["max_attempts"])
        timeout = seconds(command["timeout_ms"])
        circuit = self._clients[client].circuit(command["circuit"], policy, timeout=timeout)
        decorator = circuit.with_fallback(lambda *_: "fallback") if command["fallback"] else circuit
        caller = way.build(circuit, decorator)
        self._circuits[circuit.name] = Declared(client, circuit, caller, way.blocks, [])
        if client not in self._standalone:
            circuit.register()

    def open(self, command: Command) -> None:
        self._circuits[command["circuit"]].circuit.open(expiry=seconds(command["expiry_ms"]))

    def state(self, command: Command) -> Command:
        return {"state": self._circuits[command["circuit"]].circuit.state}

    def flush(self, command: Command) -> None:
        self._clients[command["client"]].flush()

    def close(self, command: Command) -> None:
        self._clients.pop(command["client"]).close()
        for name, declared in self._circuits.copy().items():
            if declared.client == command["client"]:
                del self._circuits[name]
                for call in declared.calls:
                    del self._calls[call], self._loops[call]
                if (loop := self._loops.pop(name, self._shared_loop)) is not self._shared_loop:
                    loop.call_soon_threadsafe(loop.stop)

    def call(self, command: Command) -> None:
        declared = self._circuits[command["circuit"]]
        group: list[asyncio.Task[object]] = []
        for name in command["calls"]:
            work = Work(name, command["work"], command["error"])
            outer = Nested(partial(declared.caller, work)) if command["nested"] else work
            task = asyncio.create_task(call_within(seconds(command["limit_ms"]), declared, outer))
            task.add_done_callback(partial(on_end, name, work, group))
            self._calls[name] = work, task
            declared.calls.append(name)
            if command["group"]:
                group.append(task)

    def release(self, command: Command) -> None:
        for work, _ in filter(None, map(self._calls.get, command["calls"])):
            work.release()

    def feed(self, command: Command) -> None:
        for work, _ in filter(None, map(self._calls.get, command["calls"])):
            work.feed()

    def cancel(self, command: Command) -> None:
        for _, task in filter(None, map(self._calls.get, command["calls"])):
            task.cancel()


def start_loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    THREADS.submit(loop.run_forever).add_done_callback(lambda _: loop.close())
    return loop


def seconds(milliseconds: float | None) -> float | None:
    return None if milliseconds is None else milliseconds / 1000


def answer(method: Callable[[Command], Command | None], command: Command) -> None:
    try:
        fields = method(command) or {}
    except Exception as error:
        fields = {"error": repr(error)}
    emit("done", id=command["id"], **fields)


async def call_within(limit: float | None, declared: Declared, work: Work) -> object:
    async def call() -> object:
        if declared.blocks:
            return await consume(await asyncio.wrap_future(THREADS.submit(declared.caller, work)))
        return await consume(await declared.caller(work))

    return await asyncio.wait_for(call(), limit)


def on_end(call: str, work: Work, group: list[asyncio.Task[object]], task: asyncio.Task[object]) -> None:
    if task.cancelled():
        got = "cancelled"
    elif error := task.exception():
        names = (name for kind, name in ERRORS.items() if isinstance(error, kind))
        got = "error" if error is work.raised else next(names, f"other:{type(error).__name__}")
        while group:  # As a `TaskGroup` does.
            group.pop().cancel()
    else:
        got = result if type(result := task.result()) is str else f"other:{type(result).__name__}"
    emit("ended", call=call, got=got)


async def main() -> None:
    logging.getLogger("brama").setLevel(logging.ERROR)
    # A full collection stops the program for long enough to disturb all running cases.
    gc.set_threshold(*gc.get_threshold()[:2], 1000)
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    with suppress(ValueError):  # Each event loop has three files.
        resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    interpreter = Interpreter()

    def read() -> None:
        for line in sys.stdin:
            interpreter.obey(json.loads(line))

    emit("ways", ways={name: way.lacks for name, way in WAYS.items()}, errors=list(SHAPES))
    await asyncio.to_thread(read)
    os._exit(0)  # A usual exit would wait for the threads that hang.


if __name__ == "__main__":
    asyncio.run(main())

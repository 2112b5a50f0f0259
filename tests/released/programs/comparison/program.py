"""The process of a program: its commands, its events, and the times at which it was late."""

import asyncio
import json
import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from itertools import count
from pathlib import Path
from subprocess import PIPE
from time import monotonic

from conformance.cluster import clean_environment
from conformance.expect import Json

from .cases import Ways

_PATIENCE = 120
_PING_INTERVAL = 0.05
# The clients take 250 ms for a stall, and blame a rejection for that long.
_LATE = 0.2


class Broken(Exception):
    """The program cannot run its cases."""


class Refused(Exception):
    """A command has failed, as a request can on a busy machine."""


class Program:
    def __init__(self, commands: asyncio.StreamWriter, ways: Ways, errors: list[str]) -> None:
        self.ways, self.errors = ways, errors
        # They get the events of the circuit or the call with this name.
        self.listeners: dict[str, Callable[[Json], None]] = {}
        # When a ping last showed that the program or the runner had stood still.
        self.late_at = 0.0
        self._commands = commands
        self._ids = count(1)
        self._answers: dict[int, asyncio.Future[Json]] = {}
        self._ended: asyncio.Future[Json] = asyncio.Future()

    def tell(self, do: str, **fields: object) -> None:
        if self._ended.done():
            raise Broken(self._ended.result()["error"])
        self._commands.write(json.dumps({"do": do, **fields}).encode() + b"\n")

    async def ask(self, do: str, **fields: object) -> Json:
        number = next(self._ids)
        answer = self._answers[number] = asyncio.Future()
        self.tell(do, id=number, **fields)
        await asyncio.wait([answer, self._ended], timeout=_PATIENCE, return_when=asyncio.FIRST_COMPLETED)
        if not answer.done():
            raise Broken(self._ended.result()["error"] if self._ended.done() else f"`{do}` has no answer")
        if error := answer.result().get("error"):
            raise Refused(f"`{do}` fails: {error}")
        return answer.result()

    async def read(self, events: asyncio.StreamReader) -> None:
        error = "the program has ended"
        async for line in events:
            try:
                event = json.loads(line)
                if event["event"] == "done":
                    self._answers.pop(event["id"]).set_result(event)
                elif listener := self.listeners.get(event.get("call") or event["circuit"]):
                    listener(event)
            except ValueError, KeyError, TypeError:
                error = f"the program prints {line!r}"
                break
        self._ended.set_result({"error": error})

    async def watch(self) -> None:
        with suppress(Broken):
            while True:
                due = monotonic() + _PING_INTERVAL
                await asyncio.sleep(_PING_INTERVAL)
                await self.ask("ping")
                if monotonic() > due + _LATE:
                    self.late_at = monotonic()


@asynccontextmanager
async def started(path: Path) -> AsyncIterator[Program]:
    """Runs a program. Its log appears only if a program breaks."""
    with tempfile.TemporaryFile() as log:
        process = await asyncio.create_subprocess_exec(
            path, stdin=PIPE, stdout=PIPE, stderr=log, env=clean_environment()
        )
        assert process.stdin
        assert process.stdout
        tasks = []
        try:
            if not (line := await asyncio.wait_for(process.stdout.readline(), _PATIENCE)):
                raise Broken("the program does not start")
            offer = json.loads(line)
            program = Program(process.stdin, offer["ways"], offer["errors"])
            tasks = [asyncio.create_task(program.read(process.stdout)), asyncio.create_task(program.watch())]
            yield program
        except Broken as error:
            log.seek(0)
            end = log.read()[-3000:].decode(errors="replace")
            raise Broken(f"{error}\n\nThe log of {path} ends with:\n{end}") from None
        finally:
            for task in tasks:
                task.cancel()
            with suppress(ProcessLookupError):
                process.kill()
            await asyncio.gather(*tasks, return_exceptions=True)
            await process.communicate()

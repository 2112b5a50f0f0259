"""Tests the reader of bytecode on this interpreter, because each Python has other instructions."""

import sys
from collections.abc import Callable, Generator
from contextlib import nullcontext, suppress
from types import FrameType, SimpleNamespace
from typing import Any

from .._base.log import log

# The argument of each `call` says whether its result goes straight to `await`.
_SAMPLE = """
async def sample(call, yes):
    await call(True)
    async with call(True):
        await asyncio.wait_for(call(True), timeout=1 if yes else 2)
    with call(False):
        kept = call(False)
    await asyncio.wait_for(kept, call(False))
"""


class _Result(nullcontext[None]):
    def __await__(self) -> Generator[None]:
        yield from ()


def check_reader(is_awaited: Callable[[FrameType], bool]) -> None:
    """Warns if `is_awaited` misreads a caller."""
    agreements: list[bool] = []

    def call(expected: bool) -> _Result:
        agreements.append(is_awaited(sys._getframe(1)) == expected)
        return _Result()

    names: dict[str, Any] = {"asyncio": SimpleNamespace(wait_for=lambda result, timeout: result)}
    exec(_SAMPLE, names)
    with suppress(StopIteration):
        names["sample"](call, True).send(None)
    if not all(agreements):
        log.warning(
            "this client cannot read the bytecode of Python %d.%d, so `await` and `async with` on the "
            "result of a guarded `def` can be unguarded. Upgrade the client, or put them inside a guarded "
            "`async def`",
            *sys.version_info[:2],
        )

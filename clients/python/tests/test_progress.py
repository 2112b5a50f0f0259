"""A cancelled block is a timeout only if it has made no progress. Time is virtual here."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import nullcontext, suppress
from typing import Any

import anyio
import pytest
import trio
import trio.testing
from clocks import Clock

from brama import Circuit, Client
from support import totals

TIMEOUT, LIMIT = 100, 1000
FAILURE, IGNORED = (0, 1, 0, 0), (0, 0, 1, 0)
Work = Callable[[], Awaitable[object]]


@pytest.fixture
def circuit(brama_client: Client) -> Circuit:
    return brama_client.circuit("feed", timeout=TIMEOUT)


async def enter(circuit: Circuit, block: Work) -> None:
    async with circuit.call(nullcontext):
        await block()


def counts_after(circuit: Circuit, block: Work, limit: float = LIMIT) -> tuple[int, ...]:
    with suppress(asyncio.TimeoutError):
        Clock(circuit).run(asyncio.wait_for(enter(circuit, block), limit))
    return totals(circuit)


async def read(pause: float = 10, messages: int = 1000) -> None:
    for _ in range(messages):
        await anyio.sleep(pause)
    await hang()


async def hang() -> None:
    await anyio.Event().wait()


async def in_generator(work: Work) -> None:
    async def filtered() -> AsyncIterator[object]:
        yield await work()

    async for _ in filtered():
        pass


async def in_wait(work: Work) -> None:
    task = asyncio.ensure_future(work())
    try:
        await asyncio.wait([task, asyncio.Future()])
    finally:
        task.cancel()


async def in_task_group(work: Work) -> None:
    async with asyncio.TaskGroup() as group:
        group.create_task(in_generator(work))


async def in_anyio_group(work: Work) -> None:
    group: Any
    async with anyio.create_task_group() as group:
        group.start_soon(hang)
        group.start_soon(work)


async def with_clean_up(work: Work) -> None:
    try:
        await work()
    finally:
        await asyncio.sleep(TIMEOUT / 5)


WAYS: dict[str, Callable[[Work], Awaitable[object]]] = {
    "await": lambda work: work(),
    "task": lambda work: asyncio.ensure_future(work()),
    "gather": lambda work: asyncio.gather(hang(), asyncio.gather(work())),
    "wait_for": lambda work: asyncio.wait_for(work(), 2 * LIMIT),
    **{way.__name__: way for way in (in_generator, in_wait, in_task_group, in_anyio_group, with_clean_up)},
}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(("work", "counted"), [(read, IGNORED), (hang, FAILURE)])
def test_progress_is_found(circuit: Circuit, way: str, work: Work, counted: tuple[int, ...]) -> None:
    assert counts_after(circuit, lambda: WAYS[way](work), LIMIT - 10) == counted


@pytest.mark.parametrize("limit", range(LIMIT, LIMIT + TIMEOUT, 13))
def test_pauses_below_the_timeout_are_no_hang(circuit: Circuit, limit: int) -> None:
    assert counts_after(circuit, lambda: read(0.95 * TIMEOUT), limit) == IGNORED


@pytest.mark.parametrize(
    ("block", "limit", "counted"),
    [
        (hang, 101, FAILURE),
        (hang, 99, IGNORED),
        (lambda: read(10, 50), 630, FAILURE),
        (lambda: read(10, 50), 590, IGNORED),
        (lambda: read(300), 360, IGNORED),
    ],
)
def test_the_last_pause_decides(circuit: Circuit, block: Work, limit: int, counted: tuple[int, ...]) -> None:
    assert counts_after(circuit, block, limit) == counted


@pytest.mark.parametrize(("wake_ups", "counted"), [(1000, FAILURE), (3, IGNORED)])
def test_a_driver_that_polls_makes_no_progress(
    circuit: Circuit, wake_ups: int, counted: tuple[int, ...]
) -> None:
    driver: dict[str, Any] = {"__name__": "psycopg.waiting", "sleep": asyncio.sleep}
    exec(f"async def query():\n for _ in range({wake_ups}): await sleep(10)", driver)

    async def block() -> None:
        while True:
            await driver["query"]()

    assert counts_after(circuit, block) == counted


def test_a_block_leaves_no_timer(circuit: Circuit) -> None:
    async def main() -> None:
        await enter(circuit, lambda: asyncio.sleep(TIMEOUT))
        assert all(timer.cancelled() for timer in vars(asyncio.get_running_loop())["_scheduled"])

    Clock(circuit).run(main())


@pytest.mark.parametrize("way", ["await", "in_anyio_group"])
@pytest.mark.parametrize(("work", "counted"), [(read, IGNORED), (hang, FAILURE)])
def test_progress_is_found_with_trio(
    circuit: Circuit, way: str, work: Work, counted: tuple[int, ...]
) -> None:
    async def main() -> None:
        with trio.move_on_after(LIMIT):
            async with trio.open_nursery() as unrelated:
                unrelated.start_soon(read)
                await enter(circuit, lambda: WAYS[way](work))

    clock = trio.testing.MockClock(autojump_threshold=0)
    circuit._gate().shared.now = clock.current_time
    trio.run(main, clock=clock)
    assert totals(circuit) == counted

"""A cancelled call is a timeout only if it has hung. Time is virtual here."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, nullcontext, suppress
from typing import Any

import httpx
import pytest
from clocks import Clock

from brama import Circuit, Client, Policy
from support import reason_of, totals

HANG = 10_000
Story = Callable[[Circuit], Awaitable[object]]


def call(circuit: Circuit, seconds: float, result: object = None) -> Awaitable[object]:
    return circuit.call_async(asyncio.sleep, seconds, result)


async def leave(work: Awaitable[object], after: float) -> None:
    with suppress(asyncio.TimeoutError):
        await asyncio.wait_for(work, after)


def tell(circuit: Circuit, story: Story, times: int, normal: float | None = 0.02) -> None:
    async def main() -> None:
        if normal is not None:
            await call(circuit, normal)
        for _ in range(times):
            await asyncio.sleep(0.1)
            await story(circuit)

    Clock(circuit).run(main())


async def read(circuit: Circuit, gaps: list[float]) -> None:
    async def chunks() -> AsyncIterator[None]:
        for gap in gaps:
            await asyncio.sleep(gap)
            yield

    async for _ in circuit.call(chunks):
        pass


async def hedge(circuit: Circuit) -> None:
    first = asyncio.ensure_future(call(circuit, HANG))
    await asyncio.sleep(1)
    await call(circuit, 0.02)
    await leave(first, 0.01)


async def leave_a_long_call(circuit: Circuit) -> None:
    await call(circuit, 30)
    await asyncio.sleep(0.1)
    await leave(call(circuit, HANG), 40)


async def leave_a_block(circuit: Circuit) -> None:
    async def block() -> None:
        async with circuit.call(nullcontext):
            await asyncio.sleep(HANG)

    await leave(block(), 30)


async def read_in_a_guard(circuit: Circuit) -> None:
    async def chunks() -> AsyncIterator[None]:
        async with circuit.guard():
            while True:
                await asyncio.sleep(0.1)
                yield

    async for _ in chunks():
        pass


HARMLESS: dict[str, Story] = {
    "hedged calls": hedge,
    "long calls": leave_a_long_call,
    "a flowing stream": lambda circuit: leave(read(circuit, 1000 * [0.1]), 30),
    "a guard in a generator": lambda circuit: leave(read_in_a_guard(circuit), 30.05),
    "a stream with pauses": lambda circuit: leave(read(circuit, [5, 0.1, HANG]), 14),
    "a block that can read a stream": leave_a_block,
    "an impatient user": lambda circuit: leave(call(circuit, HANG), 0.2),
}


@pytest.fixture(params=[Policy(), Policy(adaptive=True)], ids=["built-in", "adaptive"])
def circuit(request: pytest.FixtureRequest, brama_client: Client) -> Circuit:
    return brama_client.circuit("bank", request.param)


def test_a_hang_under_an_outer_timeout_opens_the_circuit(circuit: Circuit) -> None:
    tell(circuit, lambda circuit: leave(call(circuit, HANG), 1), 5)
    assert totals(circuit) == (1, 5, 0, 0)
    assert reason_of(circuit) == "abandoned after 1.000 s"


def test_a_guard_in_a_context_manager_can_hang(circuit: Circuit) -> None:
    @asynccontextmanager
    async def transaction() -> AsyncIterator[None]:
        async with circuit.guard():
            yield

    async def hang() -> None:
        async with transaction():
            await asyncio.sleep(HANG)

    tell(circuit, lambda _: leave(hang(), 1), 1)
    assert totals(circuit) == (1, 1, 0, 0)


def test_a_stream_that_stops_is_a_timeout(circuit: Circuit) -> None:
    tell(circuit, lambda circuit: leave(read(circuit, [0.1, 0.1, HANG]), 1), 1)
    assert totals(circuit) == (1, 1, 0, 0)


@pytest.mark.parametrize("story", HARMLESS)
def test_a_caller_can_leave(circuit: Circuit, story: str) -> None:
    tell(circuit, HARMLESS[story], 10)
    assert totals(circuit)[1:] == (0, 10, 0)


def test_calls_that_are_cancelled_together_count_once(circuit: Circuit) -> None:
    tell(circuit, lambda circuit: leave(asyncio.gather(*(call(circuit, HANG) for _ in range(20))), 30), 1)
    assert (totals(circuit), circuit.state) == ((1, 1, 19, 0), "closed")


def test_a_limit_that_repeats_counts_after_a_slow_success(circuit: Circuit) -> None:
    tell(circuit, lambda circuit: leave(call(circuit, HANG), 1), 3, normal=0.7)
    assert totals(circuit) == (1, 2, 1, 0)


def test_calls_that_are_cancelled_one_by_one_count_once(circuit: Circuit) -> None:
    tell(
        circuit,
        lambda circuit: asyncio.gather(*(leave(call(circuit, HANG), 5 + n / 10) for n in range(5))),
        1,
    )
    assert totals(circuit) == (1, 1, 4, 0)


def test_an_outage_does_not_erase_the_normal_duration(circuit: Circuit) -> None:
    tell(circuit, lambda circuit: leave(call(circuit, HANG), 2000), 3)
    assert totals(circuit) == (1, 3, 0, 0)


def test_without_a_success_nothing_is_known(circuit: Circuit) -> None:
    async def story(circuit: Circuit) -> None:
        await call(circuit, 0.02, httpx.Response(401))
        await asyncio.sleep(0.1)
        await leave(call(circuit, HANG), 30)

    tell(circuit, story, 1, normal=None)
    assert totals(circuit) == (1, 0, 1, 0)


@pytest.mark.parametrize(("limit", "after", "failures"), [(5, 1, 0), (0.1, 0.2, 1)])
def test_a_drop_limit_wins(brama_client: Client, limit: float, after: float, failures: int) -> None:
    circuit = brama_client.circuit("bank", drop_limit=limit)
    tell(circuit, lambda circuit: leave(call(circuit, HANG), after), 1)
    assert totals(circuit) == (1, failures, 1 - failures, 0)


@pytest.mark.parametrize("normal", [None, 0.02])
@pytest.mark.parametrize("queries", [5 * [0.8], [1.2, HANG], [0.8, HANG], [HANG]])
def test_slow_transactions_open_the_circuit(
    brama_client: Client, queries: list[float], normal: float | None
) -> None:
    class Connection:
        execute = staticmethod(asyncio.sleep)

    async def transact(circuit: Circuit) -> None:
        connection: Any
        async with circuit.call(nullcontext, Connection()) as connection:
            for query in queries:
                await connection.execute(query)

    circuit = brama_client.circuit("db", timeout=2)
    tell(circuit, lambda circuit: leave(transact(circuit), 3), 5, normal)
    assert circuit.state == "open"

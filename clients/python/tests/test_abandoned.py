"""A cancelled call is no failure, and a hang is throttled. Time is virtual here."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import nullcontext, suppress
from typing import Any

import pytest
from clocks import Clock

from brama import Circuit, Client, Policy, Rejected
from support import totals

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


def overlap(circuit: Circuit, work: Callable[[int], Awaitable[object]], count: int = 160) -> list[Rejected]:
    """Begins five calls per second, and returns their rejections."""

    async def main() -> list[Rejected]:
        tasks = []
        for number in range(count):
            tasks.append(asyncio.ensure_future(work(number)))
            await asyncio.sleep(0.2)
        ends = await asyncio.gather(*tasks, return_exceptions=True)
        assert all(end is None or isinstance(end, Rejected) for end in ends), ends
        return [end for end in ends if isinstance(end, Rejected)]

    return Clock(circuit).run(main())


def test_a_hang_under_an_outer_timeout_is_throttled_until_an_answer(circuit: Circuit) -> None:
    rejections = overlap(circuit, lambda n: leave(call(circuit, HANG if n < 140 else 0.02), 1))
    assert 100 <= len(rejections) <= 110
    assert {rejected.cause for rejected in rejections} == {"unanswered"}
    assert "brama mode NAME forced_closed" in str(rejections[0])
    successes, failures, *_ = totals(circuit)
    assert (successes >= 15, failures, circuit.state) == (True, 0, "closed")


def test_a_transaction_that_hangs_is_throttled(circuit: Circuit) -> None:
    class Connection:
        execute = staticmethod(asyncio.sleep)

    async def transact() -> None:
        connection: Any
        async with circuit.call(nullcontext, Connection()) as connection:
            await connection.execute(HANG)

    assert len(overlap(circuit, lambda _: leave(transact(), 1))) > 100


@pytest.mark.parametrize("wait", [lambda n: 1 + n * 0.618 % 1 * 5, lambda _: 0.2])
def test_scattered_and_short_waits_cause_no_rejection(circuit: Circuit, wait: Callable[[int], float]) -> None:
    assert not overlap(circuit, lambda n: leave(call(circuit, HANG), wait(n)))


def test_an_item_of_a_stream_is_an_answer(circuit: Circuit) -> None:
    assert not overlap(circuit, lambda _: leave(read(circuit, [0.1, HANG]), 1))


def test_a_single_polling_loop_is_never_rejected(circuit: Circuit) -> None:
    tell(circuit, lambda circuit: leave(call(circuit, HANG), 1.3), 30)
    assert totals(circuit) == (1, 0, 30, 0)


def test_one_of_eight_staggered_polls_always_waits_for_a_message(circuit: Circuit) -> None:
    polling, gaps = [0], []

    async def poll() -> None:
        polling[0] += 1
        try:
            await asyncio.sleep(HANG)
        finally:
            polling[0] -= 1

    async def consume(number: int) -> None:
        await asyncio.sleep(number * 0.16)
        while True:
            try:
                await leave(circuit.call_async(poll), 1.3)
            except Rejected as rejected:
                await asyncio.sleep(rejected.retry_after or 0.001)

    async def main() -> None:
        consumers = [asyncio.ensure_future(consume(number)) for number in range(8)]
        for _ in range(1000):
            await asyncio.sleep(0.0317)
            gaps.append(not polling[0])
        for consumer in consumers:
            consumer.cancel()
        await asyncio.wait(consumers)

    Clock(circuit).run(main())
    assert totals(circuit)[3] > 0
    assert not any(gaps)


@pytest.mark.parametrize("story", HARMLESS)
def test_a_caller_can_leave(circuit: Circuit, story: str) -> None:
    tell(circuit, HARMLESS[story], 10)
    assert totals(circuit)[1:] == (0, 10, 0)


def test_calls_that_are_cancelled_together_count_once(circuit: Circuit) -> None:
    tell(circuit, lambda circuit: leave(asyncio.gather(*(call(circuit, HANG) for _ in range(20))), 30), 4)
    assert totals(circuit) == (1, 0, 80, 0)


@pytest.mark.parametrize(("limit", "after", "failures"), [(5, 1, 0), (0.1, 0.2, 1)])
def test_a_drop_limit_wins(brama_client: Client, limit: float, after: float, failures: int) -> None:
    circuit = brama_client.circuit("bank", drop_limit=limit)
    tell(circuit, lambda circuit: leave(call(circuit, HANG), after), 1)
    assert totals(circuit) == (1, failures, 1 - failures, 0)

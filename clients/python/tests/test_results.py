"""The caller gets the function's own result, also if that can be awaited."""

import asyncio
import inspect
from asyncio import gather
from collections.abc import AsyncGenerator, Generator
from contextlib import suppress
from functools import wraps
from typing import Any

import asyncpg
import pytest
import redis.asyncio
from tortoise import Model, Tortoise, fields
from twisted.internet import defer

from brama import Client, Policy, Rejected
from conformance.expect import until
from support import half_open, totals


class Order(Model):  # type: ignore[misc]
    state = fields.TextField()


def test_a_model_of_tortoise_keeps_its_writes(brama_client: Client) -> None:
    circuit = brama_client.circuit("orders")
    fetch: Any = circuit.with_fallback(lambda _: None)(lambda: Order(state="new"))
    query = circuit.with_fallback(lambda _: [])(Order.all)

    async def main() -> None:
        await Tortoise.init(db_url="sqlite://:memory:", modules={"shop": [__name__]})
        try:
            await Tortoise.generate_schemas()
            order = fetch()
            order.state = "paid"
            await order.save()
            assert [order.state for order in await query()[:5]] == ["paid"]
            circuit.open()
            assert fetch() is None
            assert await query() == []
        finally:
            await Tortoise.close_connections()

    asyncio.run(main())
    assert totals(circuit) == (2, 0, 0, 2)


def test_a_pipeline_of_redis_is_no_command(brama_client: Client) -> None:
    circuit, cache = brama_client.circuit("cache"), redis.asyncio.Redis()
    guard = circuit.with_fallback(lambda *_: None)

    async def main() -> None:
        assert len(circuit.call(cache.pipeline)) == 0
        circuit.open()
        assert guard(cache.pipeline)() is None
        assert await asyncio.create_task(guard(cache.get)("key")) is None

    asyncio.run(main())


def test_the_fallback_of_a_future_is_a_future(brama_client: Client) -> None:
    circuit = brama_client.circuit("disk")
    read: Any = circuit.with_fallback(lambda _: None)(lambda: asyncio.ensure_future(asyncio.sleep(0, "text")))

    async def main() -> None:
        assert await read() == "text"
        circuit.open()
        assert list(await asyncio.gather(read(), asyncio.wait_for(read(), 30))) == [None, None]

    asyncio.run(main())


def test_deferreds_of_twisted_chain_and_close_the_circuit(client: Client) -> None:
    circuit = client.circuit("twisted")
    guarded, values = circuit(defer.succeed), list[int]()
    defer.succeed(1).addCallback(guarded).addCallback(values.append)
    half_open(circuit)
    for _ in range(20):
        with suppress(Rejected):
            guarded(1).addCallback(values.append)
    assert (set(values), circuit.status().state) == ({1}, "closed")


def test_a_call_that_waits_gets_its_own_result(client: Client) -> None:
    circuit = client.circuit("own result")
    fetch: Any = circuit(lambda: Order(state="new"))
    start = circuit(wraps(asyncio.sleep)(lambda: asyncio.create_task(asyncio.sleep(0))))

    async def main() -> None:
        task: Any = start()
        assert type(task) is asyncio.Task
        await task
        fetch()
        half_open(circuit)
        assert type(fetch()) is Order

    asyncio.run(main())
    until(lambda: circuit.state, "closed")


def test_a_started_generator_is_returned(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay")

    def sink() -> Generator[None, int]:
        while circuit:
            yield

    async def sink_async() -> AsyncGenerator[None, int]:
        while circuit:
            yield

    async def main() -> None:
        started = sink_async()
        await anext(started)
        assert circuit.call(lambda: started) is started
        await started.aclose()

    started = sink()
    next(started)
    assert circuit.call(lambda: started) is started
    asyncio.run(main())
    assert totals(circuit) == (2, 0, 0, 0)


@pytest.mark.parametrize("results", [("plain", "coroutine"), ("coroutine", "plain")])
def test_the_last_result_does_not_change_a_fallback(brama_client: Client, results: tuple[str, str]) -> None:
    circuit = brama_client.circuit("pay")
    get: Any = circuit.with_fallback(lambda *_: None)(lambda kind: 1 if kind == "plain" else asyncio.sleep(0))

    async def main() -> None:
        for result in map(get, results):
            if inspect.iscoroutine(result):
                await result
        circuit.open()
        assert get("plain") is None

    asyncio.run(main())


def test_only_a_result_that_no_caller_sees_is_followed(brama_client: Client) -> None:
    class Query:
        def __await__(self) -> Generator[None]:
            yield from ()
            raise KeyError

        def first(self) -> Any:
            return asyncio.sleep(0, type(self))

    async def wait_for(query: object) -> type:
        return type(query)

    circuit = brama_client.circuit("orders", Policy(max_attempts="off"))
    find: Any = circuit(lambda *_, **__: Query())

    async def main() -> None:
        await gather(asyncio.sleep(0), find(1, key=2), find(*[1]), return_exceptions=True)
        with pytest.raises(KeyError):
            await asyncio.wait_for(asyncio.shield(find()), timeout=60)
        assert totals(circuit) == (0, 3, 0, 0)
        assert list(await asyncio.gather(find().first(), wait_for(find()))) == [Query, Query]
        assert await asyncio.to_thread(type, find()) is Query
        assert totals(circuit) == (3, 3, 0, 0)

    asyncio.run(main())


def test_a_call_that_has_waited_counts_its_await(client: Client) -> None:
    circuit = client.circuit("awaited probe")
    find: Any = circuit(lambda: asyncpg.create_pool(host=__file__, user="test"))  # No socket is there.

    async def main() -> None:
        half_open(circuit)
        with pytest.raises(NotADirectoryError):
            await find()

    asyncio.run(main())
    until(lambda: circuit.state, "open")

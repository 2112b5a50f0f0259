"""Work that ends after the guarded function has returned."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager
from functools import wraps
from typing import Any

import aiohttp
import pytest

from brama import Client
from support import throw, totals


def test_a_request_of_aiohttp_counts_at_its_end(brama_client: Client, url: str) -> None:
    circuit = brama_client.circuit("pay")

    async def main() -> None:
        async with aiohttp.ClientSession() as session:
            get = circuit.with_fallback(lambda *_: "cached")(session.get)
            async with get(f"{url}/200") as response:
                assert response.status == 200
            with pytest.raises(aiohttp.ClientError):
                await asyncio.create_task(get(f"{url}/hang-up"))
            circuit.open()
            unused = circuit.with_fallback(lambda *_: "cached")(session.get)
            assert [await get(url), await unused(url)] == ["cached", "cached"]  # type: ignore[comparison-overlap]

    asyncio.run(main())
    assert totals(circuit) == (1, 1, 0, 2)


def test_futures_count_at_their_end(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay")

    async def main() -> None:
        with pytest.raises(KeyError):
            await circuit.call(asyncio.get_running_loop().run_in_executor, None, throw, KeyError())

    asyncio.run(main())
    with ThreadPoolExecutor() as pool:
        circuit(pool.submit)(throw, KeyError())
    assert totals(circuit) == (0, 2, 0, 0)


def test_generators_and_context_managers_count_at_their_end(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay")

    def rows() -> Iterator[int]:
        yield 1
        raise KeyError

    async def rows_async() -> AsyncIterator[int]:
        yield 1
        raise KeyError

    async def main() -> None:
        async with circuit(asynccontextmanager(rows_async))() as row:
            assert row == 1

    with pytest.raises(KeyError), circuit(contextmanager(rows))() as row:
        assert row == 1
    with pytest.raises(KeyError):
        asyncio.run(main())
    with pytest.raises(KeyError):
        list(circuit.call(rows))
    assert next(circuit.call(rows)) == 1
    circuit.call(rows)
    assert totals(circuit) == (1, 3, 1, 0)


def test_the_fallback_of_a_hidden_coroutine_can_be_awaited(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay")
    circuit.open()
    sleep: Any = circuit.with_fallback(lambda *_: 7)(wraps(asyncio.sleep)(lambda time: asyncio.sleep(time)))

    async def main() -> None:
        assert await sleep(0) == 7

    asyncio.run(main())

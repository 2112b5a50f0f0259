"""Whether a caller awaits the result of a guarded `def`. The bytecode differs with each Python."""

import asyncio
from collections.abc import Generator
from contextlib import nullcontext, suppress
from functools import partial
from typing import Any

import pytest

from brama import Client
from support import run, totals


class FailingQuery:
    def __await__(self) -> Generator[Any]:
        yield
        raise ConnectionError


async def types(*values: object) -> set[type]:
    return set(map(type, values))


class Store:
    async def types(self, *values: object) -> set[type]:
        return await types(*values)


def evaluate(expression: str, guarded: Any) -> Any:
    class Proxy(Store):
        def __getattribute__(self, _name: str) -> Any:
            return guarded

    names: dict[str, Any] = {"asyncio": asyncio, "types": types, "bound": partial(types), "proxy": Proxy()}
    exec(f"async def main(guarded, store, keys, yes):\n    return {expression}", names)
    return asyncio.run(names["main"](guarded, Store(), [1, 2], True))


@pytest.mark.parametrize(
    "expression",
    [
        "await asyncio.gather(guarded(), types(1 if yes else 2))",
        "await asyncio.gather(types(1 if yes else 2), guarded())",
        "await asyncio.gather(guarded(), types(yes or 1, 0 < yes < 2))",
        "await asyncio.gather(guarded(), types([key for key in keys if key], await types()))",
        "await asyncio.gather(types([key for key in keys if key], await types()), guarded())",
        "await asyncio.gather(guarded() if yes else types(), types())",
        "await asyncio.wait_for(guarded(), timeout=60 if yes else 90)",
        "await asyncio.wait_for(guarded(), yes and 60)",
        "await asyncio.gather(guarded(), types() if yes else types(1))",
        "await (guarded() if yes else types())",
        "await (types() if not yes else guarded())",
        "await asyncio.gather(*map(guarded, [1]))",
        "await guarded(*map(str, keys))",
        "await (guarded if yes else types)(*keys)",
        "await (lambda *args: guarded(*args))(*keys)",
        "await proxy.types(*keys)",
    ],
)
def test_an_awaited_result_counts_and_has_a_fallback(brama_client: Client, expression: str) -> None:
    circuit = brama_client.circuit("db")
    with suppress(ConnectionError):
        evaluate(expression, circuit(lambda *_: FailingQuery()))
    assert totals(circuit) == (0, 1, 0, 0)
    circuit.open()
    guarded = circuit.with_fallback(lambda *_: "cached")(lambda *_: FailingQuery())
    assert "cached" in evaluate(expression, guarded)


def test_only_async_with_gets_a_stand_in(brama_client: Client) -> None:
    circuit, manager = brama_client.circuit("db"), nullcontext()

    async def main() -> None:
        with circuit.call(lambda: manager):
            kept = circuit.call(lambda: manager)
        assert type(kept) is nullcontext
        with suppress(ConnectionError):
            async with circuit.call(lambda: manager):
                raise ConnectionError

    asyncio.run(main())
    assert totals(circuit) == (2, 1, 0, 0)


@pytest.mark.parametrize(
    "fault", [{}, {"_AWAITS": {}}, {"_SKIPPED": ("LOAD_ATTR", "LOAD_METHOD")}, {"path_through": None}]
)
def test_a_reader_that_fails_its_own_test_warns_once(fault: dict[str, object]) -> None:
    program = f"""
import asyncio, contextlib, logging, sys, brama
from brama._api import awaitable_detection
logging.basicConfig(stream=sys.stdout)
vars(awaitable_detection).update({fault})
for _ in range(2):
    brama.Client(standalone=True).circuit("db").call(contextlib.nullcontext)
"""
    assert run(program).count("cannot read the bytecode") == bool(fault)


@pytest.mark.parametrize(
    "expression",
    [
        "await types(*map(guarded, keys))",
        "await types(*map(lambda key: guarded(key), keys))",
        "await types(*map(guarded, keys if yes else []), **{})",
        "await types(1, *map(guarded, keys))",
        "await store.types(*map(guarded, keys))",
        "await bound(*map(guarded, keys))",
        "await (lambda items: types(*items))(map(guarded, keys))",
        "(await asyncio.gather(guarded() > 1 and types(1)))[0]",
        "await types(guarded() if yes else 1)",
        "await asyncio.wait_for(types(1), timeout=guarded())",
        "await asyncio.wait_for(types(1), guarded() if yes else 1)",
        "await asyncio.wait_for(types(1 if yes else 2), 1 if not yes else guarded())",
        "(await asyncio.gather(types(guarded(), 1 if yes else 2)))[0]",
    ],
)
def test_other_takers_get_the_fallbacks_own_value(brama_client: Client, expression: str) -> None:
    (circuit := brama_client.circuit("db")).open()
    assert evaluate(expression, circuit.with_fallback(lambda *_: 60)(lambda *_: 1)) == {int}

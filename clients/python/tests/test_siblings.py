"""The probe of a task group can finish, and few calls pass for its sake."""

import asyncio
import sys
from contextlib import suppress
from typing import Any

import pytest

from brama import Circuit, Client, Policy, Rejected
from conformance.expect import until
from support import half_open

pytestmark = pytest.mark.skipif(sys.version_info < (3, 11), reason="needs TaskGroup")
TIMEOUT = 1


@pytest.fixture(params=["client", "brama_client"], ids=["cluster", "standalone"])
def circuit(request: pytest.FixtureRequest) -> Circuit:
    client: Client = request.getfixturevalue(request.param)
    return client.circuit(request.node.name, Policy(expiry=0.01, probe_timeout=600), timeout=TIMEOUT)


def fan_out(circuit: Circuit, count: int, seconds: float, nested: bool = False) -> int:
    """The number of calls that succeed."""
    done = []

    @circuit
    async def call() -> None:
        await (circuit(asyncio.sleep) if nested else asyncio.sleep)(seconds)
        done.append(1)

    async def request() -> None:
        if sys.version_info >= (3, 11):
            async with asyncio.TaskGroup() as group:
                for _ in range(count):
                    group.create_task(call())

    with suppress(Exception):
        asyncio.run(request())
    return len(done)


@pytest.mark.parametrize(("count", "share", "nested"), [(4, 0.35, True), (30, 0.55, False)])
def test_long_calls_of_a_group_close_the_circuit(
    circuit: Circuit, count: int, share: float, nested: bool
) -> None:
    half_open(circuit)
    until(lambda: fan_out(circuit, count, share * TIMEOUT, nested), count)
    assert circuit.status().state == "closed"


@pytest.mark.parametrize(
    ("count", "work"), [(30, asyncio.sleep), (4, lambda seconds: asyncio.sleep(seconds, 1))]
)
def test_a_group_that_awaits_call_closes_the_circuit(circuit: Circuit, count: int, work: Any) -> None:
    async def call() -> None:
        await circuit.call(work, 0.35 * TIMEOUT)

    async def request() -> bool:
        with suppress(Exception):
            await asyncio.gather(*(call() for _ in range(count)))
            return True
        return False  # `asyncio.run` cancels the other calls.

    half_open(circuit)
    until(lambda: asyncio.run(request()), True)


def test_a_new_pause_keeps_the_rule_and_a_closing_ends_it(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay")
    until(lambda: fan_out(half_open(circuit), 4, 0.05), 4)
    assert fan_out(half_open(circuit), 4, 30) == 0


def test_independent_callers_beside_a_hanging_probe_are_no_flood(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay", timeout=TIMEOUT)
    patient = brama_client.circuit("pay")

    async def passing() -> int:
        began = []

        async def hang() -> None:
            began.append(1)
            await asyncio.sleep(600)

        probe = asyncio.create_task(patient.call_async(hang))
        siblings = asyncio.gather(*(circuit.call_async(hang) for _ in range(30)), return_exceptions=True)
        await asyncio.sleep(0)
        await asyncio.sleep(0.11)
        with pytest.raises(Rejected):
            await circuit.call_async(hang)
        await siblings
        probe.cancel()
        assert len(began) <= 9
        return len(began)

    half_open(circuit)
    until(lambda: asyncio.run(passing()), 9)

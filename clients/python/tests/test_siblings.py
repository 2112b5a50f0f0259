"""The probe of a task group can finish, and few calls pass for its sake."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest
from clocks import Clock

from brama import Circuit, Client, Policy, Rejected
from conformance.expect import until
from support import half_open

TIMEOUT = 1


def fan_out(
    run: Callable[[Any], object], circuit: Circuit, count: int, seconds: float, nested: bool = False
) -> int:
    """The number of calls that succeed."""
    done = []

    @circuit
    async def call() -> None:
        await (circuit(asyncio.sleep) if nested else asyncio.sleep)(seconds)
        done.append(1)

    async def request() -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(count):
                group.create_task(call())

    with suppress(Exception):
        run(request())
    return len(done)


async def is_served(circuit: Circuit, count: int, work: Any) -> bool:
    async def call() -> None:
        await circuit.call(work, 0.35 * TIMEOUT)

    with suppress(Exception):
        await asyncio.gather(*(call() for _ in range(count)))
        return True
    return False  # The end of the loop cancels the other calls.


def reopen(circuit: Circuit, clock: Clock) -> Circuit:
    circuit.open(expiry=1)
    clock.now += 2
    return circuit


@pytest.fixture
def shared_circuit(client: Client, request: pytest.FixtureRequest) -> Circuit:
    policy = Policy(expiry=0.01, probe_timeout=600)
    return half_open(client.circuit(request.node.name, policy, timeout=TIMEOUT))


LONG_CALLS = pytest.mark.parametrize(("count", "share", "nested"), [(4, 0.35, True), (30, 0.55, False)])
AWAITED_CALLS = pytest.mark.parametrize(
    ("count", "work"), [(30, asyncio.sleep), (4, lambda seconds: asyncio.sleep(seconds, 1))]
)


@LONG_CALLS
def test_long_calls_of_a_group_close_the_circuit(
    brama_client: Client, count: int, share: float, nested: bool
) -> None:
    clock = Clock(circuit := brama_client.circuit("pay", timeout=TIMEOUT))
    reopen(circuit, clock)
    assert [fan_out(clock.run, circuit, count, share * TIMEOUT, nested) for _ in range(2)] == [0, count]
    assert circuit.status().state == "closed"


@LONG_CALLS
def test_long_calls_of_a_group_close_a_shared_circuit(
    shared_circuit: Circuit, count: int, share: float, nested: bool
) -> None:
    until(lambda: fan_out(asyncio.run, shared_circuit, count, share * TIMEOUT, nested), count)
    assert shared_circuit.status().state == "closed"


@AWAITED_CALLS
def test_a_group_that_awaits_call_closes_the_circuit(brama_client: Client, count: int, work: Any) -> None:
    clock = Clock(circuit := brama_client.circuit("pay", timeout=TIMEOUT))
    reopen(circuit, clock)
    assert [clock.run(is_served(circuit, count, work)) for _ in range(2)] == [False, True]
    assert circuit.status().state == "closed"


@AWAITED_CALLS
def test_a_group_that_awaits_call_closes_a_shared_circuit(
    shared_circuit: Circuit, count: int, work: Any
) -> None:
    until(lambda: asyncio.run(is_served(shared_circuit, count, work)), True)


def test_a_new_pause_keeps_the_rule_and_a_closing_ends_it(brama_client: Client) -> None:
    clock = Clock(circuit := brama_client.circuit("pay"))
    assert [fan_out(clock.run, reopen(circuit, clock), 4, 0.05) for _ in range(3)] == [0, 4, 0]


def test_independent_callers_beside_a_hanging_probe_are_no_flood(brama_client: Client) -> None:
    clock = Clock(circuit := brama_client.circuit("pay", timeout=TIMEOUT))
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
        return len(began)

    reopen(circuit, clock)
    # The cancellation of the first probe makes the siblings of the second one wait.
    assert [clock.run(passing()) for _ in range(2)] == [1, 9]

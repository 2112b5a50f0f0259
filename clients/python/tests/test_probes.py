"""A half-open circuit recovers with long, parallel and nested calls."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import Context
from typing import Any

import pytest
import trio
from freezegun import freeze_time

from brama import Circuit, Client, Policy, Rejected
from conformance.expect import until
from support import half_open, totals


@pytest.fixture(params=["client", "brama_client"], ids=["cluster", "standalone"])
def circuit(request: pytest.FixtureRequest) -> Circuit:
    client: Client = request.getfixturevalue(request.param)
    return half_open(client.circuit(request.node.name, Policy(probe_timeout=600)))


def test_the_offline_breaker_closes_on_a_late_success_of_its_period(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay")
    with freeze_time() as clock:

        def begin_probe(after: int) -> Any:
            clock.tick(after)
            return Context().run(circuit.guard().__enter__)

        circuit.open()
        earlier = begin_probe(61)
        circuit.open()
        late, _ = begin_probe(61), begin_probe(31)
        earlier.__exit__(None, None, None)
        assert circuit.state == "half_open"
        late.__exit__(None, None, None)
        assert circuit.state == "closed"


def test_parallel_calls_get_all_permits(client: Client) -> None:
    policy = Policy(half_open_max_probes=5, half_open_successes=5, probe_timeout=600)
    circuit = half_open(client.circuit("parallel", policy))

    async def main() -> None:
        admitted, everybody = list[int](), asyncio.Event()

        @circuit
        async def probe() -> None:
            admitted.append(1)
            if len(admitted) == 5:
                everybody.set()
            await everybody.wait()

        await asyncio.gather(*(probe() for _ in range(5)))

    asyncio.run(main())
    assert circuit.status().state == "closed"


def in_task_group(call: Callable[[], Any]) -> None:
    async def main() -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(3):
                group.create_task(call())

    asyncio.run(main())


def in_nursery(call: Callable[[], Any]) -> None:
    async def main() -> None:
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(call)

    trio.run(main)


# A task that is cancelled before its start does not reach the coroutine behind a `def`.
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("way", ["async def", "def", "trio"])
def test_siblings_wait_after_one_has_cancelled_a_probe(circuit: Circuit, way: str) -> None:
    sleep, group = (trio.sleep, in_nursery) if way == "trio" else (asyncio.sleep, in_task_group)
    seconds = 0.0

    async def work() -> None:
        await sleep(seconds)

    call = circuit(lambda: work()) if way == "def" else circuit(work)
    circuit.reset()
    group(call)
    half_open(circuit)
    seconds = 600

    def is_served() -> bool:
        with suppress(Exception):
            group(call)
            return True
        return False

    assert not is_served()
    seconds = 0.3
    until(is_served)
    assert circuit.status().state == "closed"


def test_only_siblings_wait_and_never_on_the_thread_of_a_loop(circuit: Circuit) -> None:
    async def begin_probe() -> asyncio.Task[None]:
        began = asyncio.Event()

        async def hang() -> None:
            began.set()
            await asyncio.sleep(600)

        while not began.is_set():
            task = asyncio.create_task(circuit.call_async(hang))
            await asyncio.wait([task, asyncio.create_task(began.wait())], return_when="FIRST_COMPLETED")
        return task

    async def main() -> None:
        for _ in range(2):
            probe = await begin_probe()
            with pytest.raises(Rejected):
                circuit.call(int)
            await asyncio.sleep(0.11)
            with pytest.raises(Rejected):
                await asyncio.wait_for(circuit.call_async(asyncio.sleep, 0), 25)
            probe.cancel()
            await asyncio.wait([probe])
            circuit.status()

    asyncio.run(main())
    assert totals(circuit)[:3] == (0, 0, 2)


def test_a_nested_call_in_a_pool_of_threads_recovers(circuit: Circuit) -> None:
    def state_after_a_call() -> str:
        with suppress(Rejected):
            circuit.call(lambda: pool.submit(circuit.call, int).result())
        return circuit.status().state

    with ThreadPoolExecutor(1) as pool:
        until(state_after_a_call, "closed")

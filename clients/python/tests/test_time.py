"""Deadlines, waits and stalls."""

import asyncio
import socket
import time
from contextlib import ExitStack, suppress
from typing import Any

import pytest
import trio
from freezegun import freeze_time

from brama import CallTimeout, Client, Policy, Rejected
from conformance.expect import until
from support import run, totals


@pytest.fixture
def hanging_node(owner: ExitStack) -> str:
    return f"127.0.0.1:{owner.enter_context(socket.create_server(('127.0.0.1', 0))).getsockname()[1]}"


@pytest.mark.parametrize("library", [asyncio, trio], ids=["asyncio", "trio"])
def test_a_timeout_cancels_a_task(brama_client: Client, library: Any) -> None:
    circuit = brama_client.circuit("pay", Policy(classes={"timeout": 2}), timeout=0.01)

    async def main() -> None:
        with pytest.raises(CallTimeout):
            await circuit.call_async(library.sleep, 60)
        with pytest.raises(CallTimeout):
            async with brama_client.circuit("pay").guard(timeout=0.01):
                await library.sleep(60)
        await library.sleep(0)

    trio.run(main) if library is trio else asyncio.run(main())
    assert circuit.state == "open"


def test_a_thread_fails_at_its_timeout_while_it_still_hangs(client: Client) -> None:
    circuit = client.circuit("hangs", Policy(max_attempts=1))

    def hang() -> str:
        earlier = sum(totals(circuit))
        with circuit.guard(timeout=0.05):
            until(lambda: sum(totals(circuit)), earlier + 1)
            return circuit.state

    until(hang, "open")  # A stall of the machine makes a call `ignored`.
    assert totals(circuit)[:2] == (0, 1)


@pytest.mark.parametrize(("drop_limit", "counts"), [(None, (0, 1)), (60, (0, 1)), (0.001, (1, 0))])
def test_a_cancelled_call_fails_after_the_drop_limit(
    brama_client: Client, drop_limit: float | None, counts: tuple[int, int]
) -> None:
    circuit = brama_client.circuit("pay", drop_limit=drop_limit)

    async def main() -> None:
        task = asyncio.create_task(circuit.call_async(asyncio.sleep, 60))
        await asyncio.sleep(0)
        await asyncio.sleep(0.01)
        task.cancel()
        await asyncio.wait([task])

    asyncio.run(main())
    assert totals(circuit)[1:3] == counts


def test_a_blocked_loop_is_charged_only_to_the_call_that_blocks(client: Client) -> None:
    victim, culprit = client.circuit("victim", timeout=0.5), client.circuit("culprit", timeout=0.5)
    assert victim.state == culprit.state == "closed"

    async def block() -> None:
        time.sleep(1.5)
        await asyncio.sleep(60)

    async def main() -> None:
        calls = victim.call_async(asyncio.sleep, 60), culprit.call_async(block)
        assert {type(error) for error in await asyncio.gather(*calls, return_exceptions=True)} == {
            CallTimeout
        }

    until(lambda: asyncio.run(main()) or culprit.status().failures, 1)
    assert victim.status().failures == 0


def test_a_loop_that_is_blocked_for_a_part_of_a_call_excuses_no_timeout(client: Client) -> None:
    circuit = client.circuit("busy", Policy(max_attempts=1), timeout=1.5)

    async def main() -> None:
        asyncio.get_running_loop().call_later(0.1, time.sleep, 0.55)
        with suppress(CallTimeout, Rejected):
            await circuit.call_async(asyncio.sleep, 60)

    until(lambda: asyncio.run(main()) or circuit.status().state, "open")


def test_trio_gets_its_first_view_and_a_probe(client: Client) -> None:
    circuit = client.circuit("trio")
    trio.run(circuit.call_async, trio.sleep, 0)
    circuit.open(expiry=0.001)
    until(lambda: circuit.state, "half_open")
    trio.run(circuit.call_async, trio.sleep, 0)
    assert circuit.status().state == "closed"


def test_a_hanging_node_starves_no_task(hanging_node: str) -> None:
    client = Client(hanging_node, acquire_timeout=10, unreachable_after=60)

    async def main() -> int:
        return await asyncio.wait_for(client.circuit("pay").call_async(asyncio.sleep, 0, 7), 9)

    assert asyncio.run(main()) == 7
    assert (client.close(0), client.health().dropped) == (False, 1)


def test_a_wait_ends_while_fake_time_stands_still(hanging_node: str) -> None:
    with freeze_time():
        client = Client(hanging_node, acquire_timeout=0.05, unreachable_after=3600)
        assert client.circuit("pay").call(int, "7") == 7
        client.close(0)


def test_nothing_waits_for_nodes_that_refuse(caplog: pytest.LogCaptureFixture) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        began, endpoint = time.monotonic(), f"127.0.0.1:{closed.getsockname()[1]}"
        with Client(endpoint, acquire_timeout=60, timeout=60, unreachable_after=60) as client:
            client.circuit("pay").call(int)
    assert time.monotonic() - began < 30
    assert "1 outcomes are dropped" in caplog.text
    assert "refused" in (client.health().last_error or "")


GEVENT = """
from gevent import monkey; monkey.patch_all()
import brama, gevent
circuit = brama.Client(standalone=True).circuit("pay", brama.Policy(classes={"timeout": 2}))
try:
    with circuit.guard(), gevent.Timeout(0.01):
        gevent.sleep(60)
except gevent.Timeout:
    try:
        with circuit.guard(timeout=0.01):
            gevent.sleep(60)
    except brama.CallTimeout:
        print(circuit.state)
"""


def test_the_timeouts_of_gevent_count() -> None:
    assert run(GEVENT) == "open"


BLOCKED_HUB = """
from gevent import monkey; monkey.patch_all()
import brama, gevent
circuit = brama.Client(acquire_timeout=60, unreachable_after=60).circuit("blocked hub")
circuit.register()
circuit.call(int)
def call():
    with circuit.guard(), gevent.Timeout(0.5):
        gevent.spawn(monkey.get_original("time", "sleep"), 1.5)
        gevent.sleep(60)
try:
    call()
except gevent.Timeout:
    print(circuit.status().ignored)
"""


@pytest.mark.usefixtures("client")
def test_a_timeout_is_ignored_after_another_greenlet_has_blocked() -> None:
    assert run(BLOCKED_HUB) == "1"

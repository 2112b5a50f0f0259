"""Deadlines, waits and stalls."""

import asyncio
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack
from math import ceil, inf
from typing import Any

import pytest
import trio
from clocks import Clock
from freezegun import freeze_time

from brama import CallTimeout, Circuit, Client, Policy
from brama._base.clock import real_time
from brama._base.stalls import Stalls
from conformance.expect import until
from support import run, totals


class WatchedClock(Clock):
    """A clock that does the work of the thread that finds stalls. So the process never stalls."""

    def __init__(self, circuit: Circuit) -> None:
        super().__init__(circuit)
        self.now = real_time()
        self.stalls = circuit._gate().shared.stalls

    def advance(self, seconds: float) -> None:
        """If the code of an event loop calls this, it blocks that loop."""
        steps = ceil(seconds / 0.05)
        for _ in range(steps):
            self.now += seconds / steps
            self.stalls._tick()
            self.stalls._find_blockers()


@pytest.fixture
def clock(brama_client: Client, monkeypatch: pytest.MonkeyPatch) -> Iterator[WatchedClock]:
    clock = WatchedClock(brama_client.circuit("pay"))
    monkeypatch.setattr("brama._base.stalls.real_time", lambda: clock.now)
    # This is `Stalls.start` without the thread.
    clock.stalls._stop, clock.stalls._done = threading.Semaphore(0), threading.Lock()
    clock.stalls._tick()
    yield clock
    clock.stalls.stop(0)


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


def test_a_thread_fails_at_its_timeout_while_it_still_hangs(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    # This client finds no stall, and no delay of the admission excuses a timeout.
    monkeypatch.setattr(Stalls, "start", lambda _: None)
    monkeypatch.setattr("brama._admission.ticket._MIN_LOST_SECONDS", inf)
    circuit = client.circuit("hangs", Policy(max_attempts=1))
    circuit.register()
    circuit.call(int)
    with circuit.guard(timeout=0.05):
        until(lambda: circuit.status().state, "open")
    assert totals(circuit) == (1, 1, 0, 0)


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


def test_a_blocked_loop_is_charged_only_to_the_call_that_blocks(
    brama_client: Client, clock: WatchedClock
) -> None:
    victim, culprit = (brama_client.circuit(name, timeout=0.5) for name in ("victim", "culprit"))

    async def block() -> None:
        clock.advance(1.5)
        await asyncio.sleep(60)

    async def main() -> list[type]:
        calls = victim.call_async(asyncio.sleep, 60), culprit.call_async(block)
        return [type(error) for error in await asyncio.gather(*calls, return_exceptions=True)]

    assert clock.run(main()) == [CallTimeout, CallTimeout]
    assert (totals(victim), totals(culprit)) == ((0, 0, 1, 0), (0, 1, 0, 0))


@pytest.mark.parametrize(("seconds", "counts"), [(0.7, (0, 1, 0, 0)), (0.9, (0, 0, 1, 0))])
def test_a_blocked_loop_excuses_a_timeout_only_if_it_took_most_of_the_call(
    brama_client: Client, clock: WatchedClock, seconds: float, counts: tuple[int, ...]
) -> None:
    circuit = brama_client.circuit("busy", timeout=1.5)

    async def main() -> None:
        asyncio.get_running_loop().call_later(0.15, clock.advance, seconds)
        with pytest.raises(CallTimeout):
            await circuit.call_async(asyncio.sleep, 60)

    clock.run(main())
    assert totals(circuit) == counts


def test_the_thread_of_a_client_finds_the_task_that_blocks_a_loop(client: Client) -> None:
    circuit = client.circuit("blocker")

    async def block() -> None:
        ticks = circuit._gate().shared.stalls.of_loop(asyncio.get_running_loop())
        until(lambda: ticks and ticks.blocker, id(asyncio.current_task()))

    asyncio.run(circuit.call_async(block))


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

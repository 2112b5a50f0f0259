"""When to try the next call. The conformance suite has the cases that need a cluster."""

import asyncio
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import Context
from math import inf, nan

import freezegun
import pytest
import trio
from clocks import Clock

from brama import Circuit, Client, ConfigError, Policy, Rejected
from brama._base.wire import Json
from conformance.expect import PATIENCE, until
from conformance.proxy import Proxy
from support import fail, totals

LONG = 100 * PATIENCE
STOP = {"admit": "all", "shedding": {"share": 0}, "rejection": {"down": True, "retry_after_ms": 3000}}
LIMIT = STOP | {"rejection": {"retry_after_ms": 3000}}
OPEN = {"admit": "none", "state": "open", "retry_after_ms": 1000 * LONG}


@pytest.fixture
def circuit(brama_client: Client) -> Circuit:
    return brama_client.circuit("pay", Policy(max_attempts=1, expiry=LONG))


def show(circuit: Circuit, view: Json) -> None:
    """Gives a view to a circuit without a cluster."""
    gate = circuit._gate()
    with gate.shared.lock:
        gate.set_offline_at(inf)
        gate.on_view({"generation": 1} | view, streamed=True)


def reject(circuit: Circuit) -> None:
    with pytest.raises(Rejected):
        circuit.call(int)


def result_of_wait(circuit: Circuit, end_it: Callable[[], object]) -> bool:
    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(circuit.wait_ready, 2 * PATIENCE)
        until(lambda: len(circuit._gate().readiness.waiters), 1)
        # A waiter among these would keep a permit from its return.
        assert not circuit._gate().waiters
        end_it()
        is_ready = result.result(PATIENCE)
    assert not circuit._gate().readiness.waiters
    return is_ready


def test_a_breaker_is_ready_without_a_call_and_keeps_its_probe(circuit: Circuit) -> None:
    clock = Clock(circuit)
    assert circuit.ready_in() == 0
    fail(circuit, OSError())
    assert circuit.ready_in() == LONG
    clock.now = LONG - 0.25
    reject(circuit)
    assert circuit.ready_in() == 0.25
    clock.now = LONG
    assert [circuit.ready_in(), circuit.wait_ready(0), circuit.ready_in()] == [0, True, 0]
    assert circuit.call(int) == 0
    assert totals(circuit) == (1, 1, 0, 1)


@pytest.mark.parametrize(("fails", "after"), [(False, 0), (True, LONG)])
def test_the_end_of_a_probe_ends_the_backoff(circuit: Circuit, fails: bool, after: float) -> None:
    clock = Clock(circuit)
    circuit.open()
    clock.now = LONG
    probe = Context().run(circuit.guard().__enter__)
    assert circuit.ready_in() == 0
    reject(circuit)
    assert 0.5 <= circuit.ready_in() <= 0.75
    probe.__exit__(None, OSError() if fails else None, None)
    assert circuit.ready_in() == after


@pytest.mark.parametrize(("delay_ms", "backoff"), [(10, 0.5), (3000, 3), (60_000, 5)])
def test_each_rejection_of_a_stop_begins_a_backoff(circuit: Circuit, delay_ms: int, backoff: float) -> None:
    clock = Clock(circuit)
    show(circuit, stop := STOP | {"rejection": {"down": True, "retry_after_ms": delay_ms}})
    for _ in range(2):
        assert circuit.ready_in() == 0
        reject(circuit)
        show(circuit, stop)
        assert circuit.ready_in() == backoff
        clock.now += backoff


@pytest.mark.parametrize("between", [LIMIT, OPEN, STOP | {"generation": 2}, {"admit": "all", "mode": {}}])
def test_a_backoff_does_not_return_with_its_cause(circuit: Circuit, between: Json) -> None:
    Clock(circuit)
    show(circuit, STOP)
    reject(circuit)
    show(circuit, between)
    show(circuit, STOP | {"generation": between.get("generation", 1)})
    assert circuit.ready_in() == 0


def test_a_rejection_by_a_limit_is_no_pause(circuit: Circuit) -> None:
    Clock(circuit)
    show(circuit, LIMIT)
    reject(circuit)
    assert circuit.ready_in() == 0
    show(circuit, STOP)
    assert circuit.ready_in() == 0


def test_a_time_is_always_finite_and_an_open_view_is_never_ready(circuit: Circuit) -> None:
    clock = Clock(circuit)
    show(circuit, {"admit": "none"})
    assert circuit.ready_in() == 5
    show(circuit, OPEN)
    clock.now = LONG
    assert circuit.ready_in() == 0.5


@pytest.mark.parametrize("view", [OPEN, STOP])
def test_it_needs_only_a_backoff_if_only_a_call_reads_views(client: Client, view: Json) -> None:
    circuit = client.circuit("no threads")
    clock, gate = Clock(circuit), circuit._gate()
    gate.on_view({"generation": 1} | view, streamed=False)
    assert not gate.watched
    assert circuit.ready_in() == 0
    gate.readiness.on_rejection(LONG, gate.watched, clock.now)
    assert circuit.ready_in() == 5
    clock.now = 5
    assert circuit.ready_in() == 0


def test_it_needs_only_a_backoff_if_requests_for_permits_get_no_answer(circuit: Circuit) -> None:
    clock = Clock(circuit)
    show(circuit, {"admit": "ask", "offline": {"failures": 1, "open_ms": 1000 * LONG}})
    circuit._gate().state.unanswered_at = 0
    circuit._gate().permits.ask_at = inf
    fail(circuit, OSError())
    assert circuit.ready_in() == 0
    reject(circuit)
    assert circuit.ready_in() == 5
    clock.now = 5
    assert circuit.ready_in() == 0


def test_a_wait_ends_by_its_deadline_a_timer_a_view_or_a_reset(circuit: Circuit) -> None:
    circuit.open()
    assert [circuit.wait_ready(timeout) for timeout in (-1, 0, 0.01)] == [False] * 3
    assert result_of_wait(circuit, circuit.reset)
    circuit.open(expiry=0.05)
    assert circuit.wait_ready(inf)
    show(circuit, OPEN)
    assert result_of_wait(circuit, lambda: show(circuit, {"admit": "all", "generation": 2}))


def test_a_wait_asks_again_when_the_client_goes_offline(client: Client, proxy: Proxy) -> None:
    with Client(proxy.endpoints, unreachable_after=0.5, on_unreachable="allow") as allowing:
        circuit = allowing.circuit("allowed offline")
        circuit.open(expiry=LONG)
        until(lambda: circuit.state, "open")
        with ThreadPoolExecutor(1) as pool:
            result = pool.submit(circuit.wait_ready, 2 * PATIENCE)
            proxy.set("down")
            assert result.result(PATIENCE)


def test_closing_ends_a_wait_and_the_signal_goes_on(brama_client: Client, circuit: Circuit) -> None:
    circuit.open()
    assert not result_of_wait(circuit, brama_client.close)
    circuit.open(expiry=0.05)
    assert circuit.wait_ready(PATIENCE)


def test_closing_a_client_of_a_cluster_ends_a_wait(client: Client) -> None:
    circuit = client.circuit("closed in a wait")
    circuit.open(expiry=LONG)
    reject(circuit)
    assert not result_of_wait(circuit, client.close)
    assert circuit.ready_in() > PATIENCE


def test_an_unused_circuit_is_ready_without_a_request(client: Client, proxy: Proxy) -> None:
    circuit = client.circuit("unused")
    assert (circuit.ready_in(), circuit.wait_ready(PATIENCE)) == (0, True)
    assert client.close()
    assert (proxy.requests, proxy.streams) == ([], 0)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_fork_has_its_own_signal(circuit: Circuit) -> None:
    circuit.open()
    if (child := os.fork()) == 0:
        works = False
        with suppress(BaseException):
            was_ready = circuit.wait_ready(0)
            fail(circuit, OSError())
            works = was_ready and not circuit.wait_ready(0.01)
        os._exit(not works)
    assert os.waitpid(child, 0)[1] == 0


def test_a_deadline_passes_while_the_time_of_a_test_stands_still(circuit: Circuit) -> None:
    with freezegun.freeze_time() as frozen:
        circuit.open(expiry=0.001)
        assert not circuit.wait_ready(0.02)
        frozen.tick(1)
        assert circuit.wait_ready(0)


def test_a_task_of_asyncio_waits_and_can_be_cancelled(circuit: Circuit) -> None:
    async def main() -> None:
        assert await circuit.wait_ready_async(0)
        circuit.open()
        assert not await circuit.wait_ready_async(0.01)
        cancelled, woken = (asyncio.create_task(circuit.wait_ready_async(LONG)) for _ in range(2))
        await asyncio.sleep(0)
        assert len(circuit._gate().readiness.waiters) == 2
        cancelled.cancel()
        await asyncio.to_thread(circuit.reset)
        assert await asyncio.wait_for(woken, PATIENCE)
        assert cancelled.cancelled()

    asyncio.run(main())
    assert not circuit._gate().readiness.waiters


def test_a_task_of_trio_waits_and_can_be_cancelled(circuit: Circuit) -> None:
    async def main() -> None:
        circuit.open()
        with trio.move_on_after(0.01) as scope:
            await circuit.wait_ready_async(LONG)
        assert scope.cancelled_caught
        circuit.open(expiry=0.02)
        assert await circuit.wait_ready_async(PATIENCE)

    trio.run(main)
    assert not circuit._gate().readiness.waiters


@pytest.mark.parametrize("timeout", [None, nan, "1"])
def test_a_timeout_must_be_a_number(circuit: Circuit, timeout: float) -> None:
    with pytest.raises(ConfigError, match="number of seconds"):
        circuit.wait_ready(timeout)

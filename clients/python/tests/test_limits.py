"""The time limits of calls that take the fast paths, or share a timer."""

import asyncio
import gc
import weakref
from contextvars import ContextVar
from math import inf
from typing import Any

import pytest
from freezegun import freeze_time

from brama import CallTimeout, Client, Policy
from brama._admission.ticket import Running
from brama._base.stalls import Stalls
from conformance.expect import until
from support import run, totals


class SteppedLoop(asyncio.SelectorEventLoop):
    """A loop whose time passes only in `advance`."""

    now, timers = 0.0, 0

    def time(self) -> float:
        return self.now

    def call_at(self, *arguments: Any, **options: Any) -> asyncio.TimerHandle:  # type: ignore[override]
        self.timers += 1
        return super().call_at(*arguments, **options)

    def advance(self, now: float) -> None:
        self.now = now
        for _ in range(3):  # A timer, and then the task that it wakes.
            self.run_until_complete(asyncio.sleep(0))


async def hang() -> None:
    await asyncio.Event().wait()


def test_short_calls_share_a_timer_which_cancels_none_of_them(brama_client: Client) -> None:
    loop, guarded = SteppedLoop(), brama_client.circuit("pay", timeout=100)(asyncio.sleep)

    async def main() -> None:
        for _ in range(50):
            await guarded(0)
        await hang()

    task = loop.create_task(main())
    for _ in range(50):
        loop.advance(0)
    loop.advance(1000)
    assert (loop.timers, task.done(), totals(brama_client.circuit("pay"))) == (1, False, (50, 0, 0, 0))
    task.cancel()
    loop.advance(1000)
    loop.close()


def test_each_task_times_out_at_its_own_deadline(brama_client: Client) -> None:
    loop, timeouts = SteppedLoop(), [30, 0.5, 10, 0.25, 0.75, 20]
    with freeze_time():
        calls = {seconds: brama_client.circuit(f"{seconds}", timeout=seconds)(hang) for seconds in timeouts}
        tasks = {seconds: loop.create_task(call()) for seconds, call in calls.items()}
        loop.advance(0)
        for seconds in sorted(timeouts):
            loop.advance(seconds - 0.01)
            assert not tasks[seconds].done()
            loop.advance(seconds + 0.01)
            assert isinstance(tasks[seconds].exception(), CallTimeout)
    loop.close()


def test_a_shared_timer_keeps_no_context_and_no_closed_loop(brama_client: Client) -> None:
    circuit, loop = brama_client.circuit("pay", timeout=100), SteppedLoop()
    variable = ContextVar[asyncio.Event]("request")

    async def request() -> weakref.ref[asyncio.Event]:
        variable.set(value := asyncio.Event())
        await circuit.call_async(asyncio.sleep, 0)
        return weakref.ref(value)

    value = loop.run_until_complete(request())
    gc.collect()
    assert value() is None
    loop.close()
    closed = weakref.ref(loop)
    del loop
    gc.collect()
    assert closed() is None


def test_a_decorated_function_counts_once_as_a_timeout_if_it_is_late(brama_client: Client) -> None:
    with freeze_time() as clock:
        circuit = brama_client.circuit("pay", timeout=2)

        @circuit
        def guarded(seconds: float) -> str:
            clock.tick(seconds)
            return "result"

        assert [guarded(seconds) for seconds in (0, 0, 1.9, 2.1, 0)] == ["result"] * 5
        clock.tick(10)
        assert totals(circuit) == (4, 1, 0, 0)


def test_the_next_call_notices_a_hanging_one_without_a_thread(brama_client: Client) -> None:
    with freeze_time() as clock:
        circuit = brama_client.circuit("pay", Policy(max_attempts=1), timeout=2)
        other = circuit.with_fallback(lambda *_: "rejected")(str)

        @circuit
        def hangs(seconds: float) -> str:
            clock.tick(seconds)
            return other("made")

        assert [hangs(seconds) for seconds in (0, 0, 1, 3)] == ["made", "made", "made", "rejected"]


@pytest.mark.parametrize("adaptive", [False, True])
def test_a_decorated_function_fails_while_it_still_hangs(
    client: Client, monkeypatch: pytest.MonkeyPatch, adaptive: bool
) -> None:
    monkeypatch.setattr(Stalls, "start", lambda _: None)
    monkeypatch.setattr("brama._admission.ticket._MIN_LOST_SECONDS", inf)
    name = f"decorated hang {adaptive}"
    client.circuit(name, Policy(adaptive=adaptive)).register()
    client.circuit(name).call(int)
    circuit = client.circuit(name, timeout=0.05)
    until(lambda: bool(circuit._gate().fast), True)
    circuit(until)(lambda: circuit.status().failures, 1)
    assert totals(circuit) == (1, 1, 0, 0)


def test_a_call_that_begins_during_a_check_of_the_timers_is_scheduled(
    brama_client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    timers = brama_client.circuit("pay")._gate().timers

    def check(_call: Running, _now: float) -> float:
        timers.move(Running(), inf, 7)
        return inf

    timers.move(Running(), inf, 5)
    monkeypatch.setattr(timers, "check", check)
    timers.check_all(5)
    assert timers.next_at == 7


GEVENT = """
from gevent import monkey; monkey.patch_all()
import brama, gevent
sleep = brama.Client(standalone=True).circuit("pay", timeout=0.01)(gevent.sleep)
for _ in range(3):
    try:
        sleep(60)
    except brama.CallTimeout:
        print("timeout")
"""


def test_gevent_interrupts_each_call_of_a_decorated_function() -> None:
    assert run(GEVENT).split() == ["timeout"] * 3

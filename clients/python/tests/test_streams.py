"""How streams count, and their time limits. Time is virtual here."""

import asyncio
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from contextlib import suppress
from typing import Any

import pytest
import trio
import trio.testing
from clocks import Clock
from test_abandoned import HANG, leave, overlap
from test_facts import items_of, unreported
from test_limited import show
from test_shedding import passes

from brama import CallTimeout, Circuit, Client, ConfigError, Policy, Rejected
from support import fail, half_open, run, totals

SUCCESS, FAILURE, IGNORED = (1, 0, 0, 0), (0, 1, 0, 0), (0, 0, 1, 0)


def endless() -> Generator[int]:
    while True:
        yield 1


def breaking(clock: Clock | None = None, after: float = 0) -> Iterator[int]:
    yield 1
    if clock:
        clock.advance(after)
    raise ConnectionResetError


def started(circuit: Circuit) -> Generator[int]:
    next(stream := circuit.call(endless))
    return stream


def with_first_items() -> Circuit:
    return show(unreported(), report={"load": True, "first_items": True})


def test_a_stream_reports_its_first_item_and_its_end() -> None:
    circuit = with_first_items()
    clock = Clock(circuit)

    def answer() -> Iterator[int]:
        for seconds in (2, 40):
            clock.advance(seconds)
            yield 1

    stream = circuit.call(answer)
    clock.advance(100)  # The reader begins late.
    next(stream)
    [first] = items_of(circuit)
    assert (first["summary"]["successes"], first["streams"]) == (1, {"first_items": 1})
    list(stream)
    [end] = items_of(circuit)
    assert (end["summary"], end["streams"]) == ({}, {"completed": 1})
    assert (
        first["load"] == end["load"] == {"running": 0, "success_us": 2_000_001, "timeout_ms": 0, "share": 0}
    )


def test_a_broken_stream_is_a_failure_without_a_duration() -> None:
    def times_out() -> Iterator[int]:
        yield 1
        raise TimeoutError

    with suppress(TimeoutError):
        list((circuit := with_first_items()).call(times_out))
    [item] = items_of(circuit)
    assert item["streams"] == {"first_items": 1, "broken": 1}
    assert item["facts"] == [{"class": "timeout", "failures": 1, "timeout": True}]


def test_an_old_cluster_gets_only_the_end() -> None:
    stream = started(circuit := unreported())
    assert items_of(circuit) == []
    stream.close()
    [item] = items_of(circuit)
    assert (item["summary"]["successes"], "streams" in item) == (1, False)


@pytest.mark.parametrize(
    ("limits", "ms"), [({"timeout": 9}, 9000), ({"timeout": 9, "stream_timeout": 5}, 5000)]
)
def test_the_load_has_the_limit_on_the_first_item(brama_client: Client, limits: Any, ms: int) -> None:
    load = show(circuit := brama_client.circuit("model", **limits))._gate().load
    started(circuit)
    assert load.state(0, 0)["timeout_ms"] == ms
    circuit.call(int)
    assert load.state(0, 0)["timeout_ms"] == 9000


@pytest.mark.parametrize(("is_new", "state"), [(False, "open"), (True, "closed")])
def test_only_a_new_stream_separates_failures(brama_client: Client, is_new: bool, state: str) -> None:
    circuit = brama_client.circuit("model")
    for old in [started(circuit) for _ in range(5)]:
        (started(circuit) if is_new else old).close()
        fail(circuit, OSError())
    assert (circuit.state, totals(circuit)[1]) == (state, 5)


@pytest.mark.parametrize(("one_ends_well", "state"), [(False, "open"), (True, "closed")])
def test_five_broken_streams_in_a_row_open(brama_client: Client, one_ends_well: bool, state: str) -> None:
    circuit = brama_client.circuit("model")
    for number in range(5):
        if one_ends_well and number == 3:
            started(circuit).close()
        with pytest.raises(ConnectionResetError):
            list(circuit.call(breaking))
    assert (circuit.state, totals(circuit)) == (state, (int(one_ends_well), 5, 0, 0))


@pytest.mark.parametrize(("broke_after", "flow"), [(None, 3), (5, 10), (100, 30)])
def test_a_probe_succeeds_when_it_has_flowed(
    brama_client: Client, broke_after: int | None, flow: int
) -> None:
    clock = Clock(circuit := brama_client.circuit("model"))
    if broke_after:
        with suppress(ConnectionResetError):
            list(circuit.call(breaking, clock, broke_after))
    circuit.open(expiry=1)
    clock.advance(1)
    probe = started(circuit)
    for seconds, state in ((flow - 0.5, "half_open"), (0.5, "closed")):
        clock.advance(seconds)
        next(probe)
        assert circuit.state == state
    probe.close()
    assert totals(circuit)[0] == 1


def test_a_probe_that_breaks_opens_the_circuit_again(brama_client: Client) -> None:
    with suppress(ConnectionResetError):
        list((circuit := half_open(brama_client.circuit("model"))).call(breaking))
    assert circuit.state == "open"


def test_a_stream_uses_up_a_limit_only_until_its_first_item(brama_client: Client) -> None:
    circuit = show(brama_client.circuit("model"), shedding={"share": 1}, limit={"running": 1, "share": 1})
    stream = circuit.call(endless)
    assert not passes(circuit)
    next(stream)
    assert circuit._gate().load.state(0, 0)["running"] == 0


class Items:
    """An async iterator that is no generator."""

    def __init__(self, gaps: list[float], sleep: Callable[[float], Any]) -> None:
        self._gaps, self._sleep = iter(gaps), sleep

    def __aiter__(self) -> Items:
        return self

    async def __anext__(self) -> int:
        if (gap := next(self._gaps, None)) is None:
            raise StopAsyncIteration
        await self._sleep(gap)
        return 1


async def generated(items: Items) -> AsyncIterator[int]:
    async for item in items:
        yield item


async def in_block(circuit: Circuit, items: Items) -> AsyncIterator[int]:
    async with circuit.guard(stream_timeout=5) as call:
        async for item in items:
            with call.item():
                yield item


WAYS: dict[str, Callable[[Circuit, Items], AsyncIterator[int]]] = {
    "generator": lambda circuit, items: circuit.call(generated, items),
    "iterator": lambda circuit, items: circuit.call(lambda: items),
    "block": in_block,
}


@pytest.mark.parametrize("library", [asyncio, trio], ids=["asyncio", "trio"])
@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(("gaps", "counted"), [([6], FAILURE), ([1, 6], FAILURE), ([4, 4, 4], SUCCESS)])
def test_stream_timeout_limits_each_wait_but_not_the_reader(
    brama_client: Client, library: Any, way: str, gaps: list[float], counted: tuple[int, ...]
) -> None:
    clock = Clock(circuit := brama_client.circuit("model", timeout=20, stream_timeout=5))

    async def main() -> str:
        if library is trio:
            circuit._gate().shared.now = trio.current_time
        try:
            async for _ in WAYS[way](circuit, Items(gaps, library.sleep)):
                await library.sleep(100)
        except CallTimeout as error:
            return str(error)
        return ""

    virtual = trio.testing.MockClock(autojump_threshold=0)
    error = trio.run(main, clock=virtual) if library is trio else clock.run(main())
    Clock(circuit)
    assert error == ("no item from the circuit model within 5 s" if counted == FAILURE else "")
    assert totals(circuit) == counted


@pytest.mark.parametrize(
    ("way", "counted"), [("generator", FAILURE), ("block", FAILURE), ("iterator", SUCCESS)]
)
def test_timeout_cuts_only_what_it_has_cut_before(brama_client: Client, way: str, counted: object) -> None:
    circuit = brama_client.circuit("model", timeout=10)

    async def main() -> None:
        with suppress(CallTimeout):
            async for _ in WAYS[way](circuit, Items(4 * [4.0], asyncio.sleep)):
                pass

    Clock(circuit).run(main())
    assert totals(circuit) == counted


@pytest.mark.parametrize(("wait", "counted"), [(0.1, SUCCESS), (0.5, FAILURE)])
def test_a_slow_reader_in_a_thread_causes_no_timeout(
    brama_client: Client, wait: float, counted: object
) -> None:
    clock = Clock(circuit := brama_client.circuit("model", timeout=1.5))

    def answer() -> Iterator[int]:
        for _ in range(4):
            clock.advance(wait)
            yield 1

    for _ in circuit.call(answer):
        clock.advance(1)
        totals(circuit)  # Checks the timers, as the client's thread would.
    assert totals(circuit) == counted


def test_a_silent_stream_in_a_thread_fails_while_it_hangs(brama_client: Client) -> None:
    clock = Clock(circuit := brama_client.circuit("model", Policy(max_attempts=1), stream_timeout=5))

    def answer() -> Iterator[int]:
        yield 1
        clock.advance(6)
        assert not passes(circuit)
        yield 2

    with pytest.raises(CallTimeout, match="no item"):
        list(circuit.call(answer))
    assert totals(circuit) == (0, 1, 0, 1)


GEVENT = """
from gevent import monkey; monkey.patch_all()
import brama, gevent
circuit = brama.Client(standalone=True).circuit("pay", stream_timeout=0.01)
try:
    with circuit.guard() as call:
        with call.item():
            gevent.sleep(0.05)
        print("read")
        gevent.sleep(60)
except brama.CallTimeout:
    print("timeout")
"""


def test_gevent_interrupts_the_wait_for_an_item() -> None:
    assert run(GEVENT).split() == ["read", "timeout"]


def test_stream_timeout_leaves_blocking_calls_alone(brama_client: Client) -> None:
    circuit = brama_client.circuit("model", stream_timeout=5)

    async def main() -> None:
        await circuit.call_async(asyncio.sleep, 60)
        async with circuit.guard():
            await asyncio.sleep(60)

    Clock(circuit).run(main())
    assert totals(circuit) == (2, 0, 0, 0)
    with pytest.raises(ConfigError, match="stream_timeout"):
        circuit.guard(stream_timeout=0)


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("is_silent", [True, False])
def test_an_outer_deadline_for_the_first_item_throttles(
    brama_client: Client, way: str, is_silent: bool
) -> None:
    circuit = brama_client.circuit("model", Policy(adaptive=True))

    async def ask(_: int) -> None:
        stream = WAYS[way](circuit, Items([HANG if is_silent else 0.1, HANG], asyncio.sleep))
        for _ in range(2 - is_silent):
            await leave(anext(stream), 2)

    assert (len(overlap(circuit, ask)) > 100, totals(circuit)[1]) == (is_silent, 0)
    assert is_silent or not totals(circuit)[3]


@pytest.mark.parametrize(("gaps", "counted"), [(100 * [1], IGNORED), ([1, HANG], FAILURE)])
def test_drop_limit_applies_to_the_last_wait(
    brama_client: Client, gaps: list[float], counted: object
) -> None:
    circuit = brama_client.circuit("model", drop_limit=5)

    async def read() -> None:
        async for _ in circuit.call(generated, Items(gaps, asyncio.sleep)):
            pass

    Clock(circuit).run(leave(read(), 30.5))
    assert totals(circuit) == counted


def test_only_the_work_on_an_item_is_the_readers(brama_client: Client) -> None:
    circuit = brama_client.circuit("model")
    with suppress(OSError), circuit.guard() as call, call.item():
        raise OSError
    assert totals(circuit) == IGNORED
    with suppress(OSError), circuit.guard() as call:
        call.item()
        raise OSError
    assert totals(circuit) == (0, 1, 1, 0)


def test_a_rejection_has_the_clusters_explanation() -> None:
    def rejection(circuit: Circuit) -> Rejected:
        with pytest.raises(Rejected) as caught:
            circuit.call(int)
        return caught.value

    shed = rejection(show(unreported(), revision=2, shedding={"share": 0}, rejection={"cause": "quota"}))
    assert (shed.cause, shed.shedding_cause) == ("shedding", "quota")
    circuit = unreported()
    suspension = {"sessions": list(circuit._gate().shared.sessions), "revision": 2}
    assert "has suspended this client" in str(rejection(show(circuit, revision=2, suspension=suspension)))
    suspended = rejection(show(circuit, revision=3, suspension=suspension | {"message": "all of chat fails"}))
    assert (str(suspended).endswith(": all of chat fails"), suspended.shedding_cause) == (True, None)

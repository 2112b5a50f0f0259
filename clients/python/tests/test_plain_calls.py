"""A healthy circuit marks few calls, and still counts all of them."""

import sys
import threading
from collections import Counter
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass
from math import inf

import pytest
from test_facts import items_of
from test_fast_paths import circuit_of, gate_with, unconnected
from test_limited import SHED, show
from test_shedding import passes

from brama import Circuit, Client, Policy
from brama._admission import load
from brama._admission.work_queue import WorkQueue
from brama._api.attempt import outer_calls
from brama._outcome import summary
from brama._session.runtime import Runtime
from conformance.expect import until
from support import throw


@pytest.fixture(autouse=True)
def short_gaps(monkeypatch: pytest.MonkeyPatch) -> None:
    """A report marks a call too, so the tests must see several gaps before the next one."""
    monkeypatch.setattr(load, "_MARK_EVERY", 64)


def is_marked() -> bool:
    return bool(outer_calls.get())


def warm(client: Client) -> Circuit:
    """An adaptive circuit whose next 64 calls are not marked."""
    circuit = show(client.circuit("pay"))
    circuit._gate().shared.random = lambda: 0.5
    assert [circuit.call(is_marked) for _ in range(64)] == 64 * [True]
    return circuit


def running(circuit: Circuit, after: float = 0) -> int:
    return int((gate := circuit._gate()).load.state(0, gate.shared.now() + after)["running"])


@pytest.mark.parametrize("style", ["decorator", "with"])
def test_few_calls_are_marked_until_the_circuit_is_known_to_nest(brama_client: Client, style: str) -> None:
    circuit = warm(brama_client)

    def block() -> bool:
        with circuit.guard():
            return is_marked()

    call = circuit(is_marked) if style == "decorator" else block
    assert sum(call() for _ in range(650)) == 10
    for _ in range(65):
        circuit.call(circuit.call, int)
    assert all(call() for _ in range(200))
    assert circuit.call(lambda: passes(show(circuit, **SHED)))


def test_a_report_ends_a_long_gap(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(load, "_MARK_EVERY", 10**9)
    circuit = client.circuit("long-gap", Policy(adaptive=True))
    for _ in range(3):
        until(lambda: all(circuit.call(is_marked) for _ in range(100)), False)
        assert client.flush()
        assert circuit.call(is_marked)


def test_unmarked_calls_take_slots_under_a_limit_that_begins_later(brama_client: Client) -> None:
    circuit = warm(brama_client)
    limit = {"running": 1, "share": 1, "max_call_ms": 2000}

    def outer() -> None:
        assert not is_marked()
        show(circuit, **SHED, limit=limit)
        assert (running(circuit), Context().run(passes, circuit)) == (1, False)

    circuit.call(outer)
    assert running(circuit) == 0
    assert circuit.call(passes, circuit)


def test_an_unmarked_call_that_never_ends_gives_its_slot_back(brama_client: Client) -> None:
    circuit = warm(brama_client)

    def hang() -> list[int]:
        show(circuit, **SHED, limit={"running": 1, "share": 1, "max_call_ms": 60_000})
        return [running(circuit, after) for after in (30, 121)]

    assert circuit.call(hang) == [1, 0]
    assert (circuit._gate().load.calls(), circuit.status().successes) == ([], 65)


def test_concurrent_callers_have_exact_totals() -> None:
    gate = gate_with(unconnected(), {"load": True, "share": 0.01}, hold_after=0)
    circuit, totals = circuit_of(gate), Counter[str]()

    def make_calls() -> None:
        for number in range(5000):
            with suppress(OSError):
                circuit.call(int) if number % 10 else circuit.call(throw, OSError())

    def report() -> None:
        with gate.shared.lock:
            for item in items_of(circuit):
                totals.update(item["summary"])
            gate.refresh(gate.shared.now())

    threads, interval = [threading.Thread(target=make_calls) for _ in range(4)], sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    try:
        for thread in threads:
            thread.start()
        for thread in threads:
            while thread.is_alive():
                report()
                thread.join(0.001)
    finally:
        sys.setswitchinterval(interval)
    report()
    assert (totals["successes"], totals["failures"], running(circuit)) == (18_000, 2000, 0)


def test_a_reason_is_built_once_from_the_error_as_it_was(monkeypatch: pytest.MonkeyPatch) -> None:
    searched: list[object] = []
    search = summary._quoted_errno

    def noting(text: object) -> str:
        searched.append(text)
        return search(text)

    monkeypatch.setattr(summary, "_quoted_errno", noting)
    circuit = circuit_of(gate_with(unconnected(), {}, hold_after=0))
    for _ in range(100):
        error = RuntimeError("connect: Connection refused")
        with suppress(RuntimeError):
            circuit.call(throw, error)
        error.args = ("changed",)
    assert searched == []
    assert [item["reason"] for item in items_of(circuit)] == ["RuntimeError: ECONNREFUSED"]
    assert len(searched) == 1


def test_a_circuit_that_has_rested_is_reported_again() -> None:
    runtime = Runtime(Client("127.0.0.1:1")._settings, alone=False)
    runtime.shared.cluster = "c"
    circuit = circuit_of(gate := gate_with(runtime.shared, {}))
    runtime.gates[gate.key] = gate
    for _ in range(2):
        for _ in range(3):
            circuit.call(int)
        assert runtime._reporter._busy_circuits() == [gate.key]
        assert [item["summary"]["successes"] for item in items_of(circuit)] == [3]
        gate.refresh(gate.shared.now())
        assert runtime._reporter._busy_circuits() == []


def test_only_the_earliest_check_of_each_circuit_is_due() -> None:
    queue = WorkQueue(inf, lambda: None, lambda: None)
    for key, at in [((None, "a"), 5), (("eu", "b"), 5), ((None, "a"), 3), ((None, "c"), 9)]:
        queue.check(key, at)
    assert [queue.take_checks(now) for now in (2, 3, 8)] == [[], [(None, "a")], [("eu", "b")]]
    assert (queue.take_checks(9), queue.next_check_at()) == ([(None, "c")], inf)


def test_a_learned_type_of_result_hides_no_generator(brama_client: Client) -> None:
    @dataclass
    class Row:
        pass

    circuit, started = warm(brama_client), (number for number in range(3))
    next(started)
    for result in (Row(), Row(), started):
        assert circuit.call(next, iter([result])) is result
    stream = circuit.call(lambda: (number for number in range(3)))
    assert (running(circuit), circuit.status().successes) == (1, 67)
    assert (list(stream), running(circuit)) == ([0, 1, 2], 0)

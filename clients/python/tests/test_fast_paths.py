"""The shortcuts of failing calls and idle circuits give what the general paths give."""

import gc
import weakref
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random
from typing import Any

import pytest

from brama import Circuit, Client, Policy, Rejected
from brama._admission.gate import Gate
from brama._admission.recorder.recorder import Recorder
from brama._admission.recorder.report_buffer import ReportBuffer
from brama._admission.shared import Shared
from brama._admission.ticket import Running
from brama._api.attempt import Binding
from brama._base.wire import Json
from brama._outcome import verdict
from brama._outcome.verdict import Failure
from brama._session.runtime import Runtime
from support import fail, throw, totals

REPORTS: list[Json] = [
    {"failures": True},
    {"failures": True, "order": True, "rates": True, "every_calls": 50},
    {"next_success": True},
    {"share": 0.1, "failure_factor": 2, "next_success": True},
    {"failures": True, "share": 0.1, "order": True},
]


def unconnected() -> Shared:
    """These parts of a client start no thread, so nothing connects or reports."""
    shared = Runtime(Client("127.0.0.1:1")._settings, alone=False).shared
    shared.cluster = "c"
    return shared


def gate_with(shared: Shared, report: Json, name: str = "a", hold_after: int = 9) -> Gate:
    gate = Gate(shared, {"identifier": name}, {})
    gate.watched = True
    view = {"admit": "all", "generation": 1, "revision": 1, "hold_after": hold_after, "report": report}
    with shared.lock:
        gate.on_view(view | {"classes": {"own": {"hold_after": 4}}}, True)
    return gate


def circuit_of(gate: Gate, **settings: Any) -> Circuit:
    """A circuit whose calls use this gate."""
    circuit = Client(standalone=True, **settings).circuit("a")
    circuit._cached = Binding(circuit._runtime(), gate, circuit._rules)
    return circuit


def end(gate: Gate, failure: Failure | None, draw: float) -> None:
    call = Running()
    call.ticket, call.began, gate.shared.random = gate.state.ticket, gate.shared.now(), lambda: draw
    gate.end(call, "failures" if failure else "successes", failure, draw)


def history(report: Json, seed: int) -> list[object]:
    """All that random calls make a gate report and ask for."""
    gate, random = gate_with(unconnected(), report), Random(seed)
    work_queue = gate.shared.work_queue
    seen: list[object] = []
    for number in range(2000):
        error_class = random.choices(["", "own"], [20, 1] if seed % 2 else [1, 20])[0]
        end(gate, Failure(f"{number}", error_class, None) if random.random() < 0.6 else None, random.random())
        seen.append((dict(work_queue.due), work_queue.can_wait, bool(gate.state.hold)))
        if gate.state.hold or random.random() < 0.02:
            with gate.shared.lock:
                now = gate.shared.now()
                seen.append([item for _, item in gate.recorder.take(random.random() < 0.5, now)])
                gate.refresh(now)
                gate.on_reported()
            work_queue.due, work_queue.can_wait = {}, True
    return seen


@pytest.mark.parametrize("report", REPORTS, ids=str)
def test_a_streak_changes_no_report(report: Json, monkeypatch: pytest.MonkeyPatch) -> None:
    # No outcome becomes old, however slow the machine is.
    monkeypatch.setattr(ReportBuffer, "old_before", lambda *_: 0)
    monkeypatch.setattr("brama._admission.shared.real_time", lambda: 1.0)
    fast = [history(report, seed) for seed in range(2)]
    monkeypatch.setattr(Recorder, "begin_streak", lambda *_: None)
    assert fast == [history(report, seed) for seed in range(2)]


@pytest.mark.parametrize("style", ["decorator", "with"])
@pytest.mark.parametrize("failure_rate", [0.1, 0.9])
def test_calls_are_sampled_with_the_share_of_the_view(style: str, failure_rate: float) -> None:
    shared, random = unconnected(), Random(1)
    shared.random = random.random
    circuit = circuit_of(gate := gate_with(shared, {"share": 0.1, "failure_factor": 2}, hold_after=0))

    def work() -> None:
        if random.random() < failure_rate:
            raise OSError

    def block() -> None:
        with circuit.guard():
            work()

    call = circuit(work) if style == "decorator" else block
    calls, sampled = Counter[str](), Counter[str]()
    for _ in range(20):
        for _ in range(1000):
            with suppress(OSError):
                call()
        with shared.lock:
            for _, item in gate.recorder.take(True, shared.now()):
                for kind in ("successes", "failures"):
                    calls[kind] += item["summary"].get(kind, 0)
                    sampled[kind] += item["consecutive"].get(kind, 0)
            gate.refresh(shared.now())
    assert calls.total() == 20_000
    shares = {kind: sampled[kind] / calls[kind] for kind in calls}
    assert shares == pytest.approx({"successes": 0.1, "failures": 0.2}, rel=0.25)


def test_many_failures_prepare_one_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    prepared: list[str] = []
    monkeypatch.setattr(verdict, "reason_of", prepared.append)
    circuit = Client(standalone=True, reasons="text").circuit("pay", Policy(max_attempts=1000))
    guarded = circuit(throw)
    for number in range(1000):
        with suppress(OSError):
            guarded(OSError(f"{number} " + "x" * 100_000))
    assert [(text[:13], len(text) < 3000) for text in prepared] == [("OSError: 999 ", True)]
    assert (circuit.status().state, totals(circuit)) == ("open", (0, 1000, 0, 0))


def test_a_failure_that_waits_keeps_no_exception(brama_client: Client) -> None:
    class Large(Exception):
        pass

    error = Large("token=SECRET")
    fail(brama_client.circuit("pay"), error)
    alive = weakref.ref(error)
    del error
    gc.collect()
    assert alive() is None


def test_a_regular_report_leaves_out_idle_circuits() -> None:
    runtime = Runtime(Client("127.0.0.1:1")._settings, alone=False)
    shared, reporter = runtime.shared, runtime._reporter
    shared.cluster = "c"
    _, busy = gates = [gate_with(shared, {}, name) for name in ("idle", "busy")]
    runtime.gates.update({gate.key: gate for gate in gates})
    end(busy, None, 0.5)
    reporter.ask_for_flush()
    with shared.lock:
        assert reporter.plan() == 0
    assert reporter._round
    assert list(reporter._round.due) == [busy.key]


@pytest.mark.parametrize("style", ["decorator", "call"])
@pytest.mark.parametrize("mode", [{}, {"mode": {"remaining_ms": 9000}}], ids=["open", "forced"])
def test_a_repeated_rejection_equals_the_first_and_ends_with_its_cause(style: str, mode: Json) -> None:
    shared, now = unconnected(), 100.0
    shared.now = lambda: now
    circuit = circuit_of(gate := gate_with(shared, {}))
    call: Callable[[], int] = circuit(int) if style == "decorator" else partial(circuit.call, int)

    def show(view: Json) -> None:
        with shared.lock:
            gate.on_view({"generation": 2, "revision": 2, "state": "open"} | view, True)

    def rejection() -> tuple[object, ...]:
        with pytest.raises(Rejected) as caught:
            call()
        return caught.value.cause, *caught.value.args

    cause = "forced" if mode else "open"
    show({"admit": "none", "reason": "down", "retry_after_ms": 8000} | mode)
    assert rejection() == (cause, "a", "open", "down", 8)
    now += 2
    assert gate.refusal
    assert rejection() == rejection() == (cause, "a", "open", "down", 6)
    now += 6  # The half-open view is late, so the retry delay applies.
    assert rejection()[-1] == pytest.approx(0.625, abs=0.125)
    show({"admit": "none", "reason": "other"} | mode)
    assert rejection() == rejection() == (cause, "a", "open", "other", None)
    show({"admit": "all", "generation": 3, "revision": 3, "state": "closed"})
    assert call() == 0
    with shared.lock:
        assert sum(item["summary"].get("rejected", 0) for _, item in gate.recorder.take(True, now)) == 6

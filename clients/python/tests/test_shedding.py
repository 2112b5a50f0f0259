"""A view with `shedding`."""

import asyncio
from contextlib import suppress
from contextvars import Context, copy_context
from math import inf

from brama import Circuit, Client, Rejected
from brama._api.attempt import Attempt


def test_a_share_of_the_calls_is_admitted_while_the_client_is_online(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay")
    gate, rejections = circuit._gate(), list[Rejected]()
    view = {"admit": "all", "generation": 1, "ramp": {"min": 0.01, "total_ms": 10**9}}
    gate.set_offline_at(inf)
    gate.on_view(view | {"shedding": {"share": 0.25, "reason": "overloaded"}}, streamed=True)
    call = circuit.with_fallback(rejections.append)(int)
    for _ in range(2000):
        call()
    assert 1300 < len(rejections) == circuit.status().rejected < 1700
    assert {(rejected.reason, rejected.retry_after) for rejected in rejections} == {("overloaded", 0.1)}

    with gate.shared.lock:
        gate.set_offline_at(-inf)
    assert [call() for _ in range(100)] == [0] * 100


def test_the_fast_path_of_a_decorator_counts_running_calls(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay")
    gate = circuit._gate()
    gate.set_offline_at(inf)
    gate.on_view({"admit": "all", "generation": 1, "report": {"load": True}}, streamed=True)

    def running() -> int:
        return int(gate.load.state(0, gate.shared.now())["running"])

    for _ in range(3):
        assert circuit(running)() == 1
        with suppress(ValueError):
            circuit(int)("no number")
        numbers = circuit(lambda: (number for number in range(3)))()
        assert running() == 1
        del numbers
        assert running() == 0


def test_a_result_after_the_timeout_is_no_success_of_the_load(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay")
    gate = circuit._gate()
    gate.set_offline_at(inf)
    gate.on_view({"admit": "all", "generation": 1, "report": {"load": True}}, streamed=True)
    attempt = Attempt(circuit)
    assert attempt.admit_at_once()
    attempt.counted = "failures"  # As its timer does in a thread that nothing can interrupt.
    attempt.succeed()
    load = gate.load.state(0, gate.shared.now())
    assert (load["running"], load["success_us"]) == (0, 0)


def passes(circuit: Circuit) -> bool:
    return bool(circuit.with_fallback(lambda _: False)(lambda: True)())


def test_only_calls_inside_a_running_call_share_its_place(brama_client: Client) -> None:
    circuit, other = brama_client.circuit("pay"), brama_client.circuit("mail")
    view = {"admit": "all", "generation": 1, "report": {"load": True}}
    limit = {"shedding": {"share": 0}, "limit": {"running": 1, "share": 1}}
    for each in circuit, other:
        each._gate().set_offline_at(inf)
        each._gate().on_view(view, streamed=True)

    @circuit
    async def outer() -> Context:
        circuit._gate().on_view(view | limit, streamed=True)
        assert all(await asyncio.gather(*(asyncio.to_thread(passes, circuit) for _ in range(3))))
        assert other(passes)(circuit)
        assert circuit(passes)(circuit)
        assert not Context().run(other(passes), circuit)
        return circuit(copy_context)()

    leaked = asyncio.run(outer())
    with circuit.guard():
        assert passes(circuit)
        assert not leaked.run(passes, circuit)
        circuit._gate().on_view({"admit": "none", "state": "open", "generation": 2}, streamed=True)
        assert not passes(circuit)

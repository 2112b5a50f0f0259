"""A view with `shedding`."""

from contextlib import suppress
from math import inf

from brama import Client, Rejected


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
    attempt = circuit._begin()
    assert attempt.admit_at_once()
    attempt.counted = "failures"  # As its timer does in a thread that nothing can interrupt.
    attempt.succeed()
    load = gate.load.state(0, gate.shared.now())
    assert (load["running"], load["success_us"]) == (0, 0)

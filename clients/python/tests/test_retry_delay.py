"""The time to retry after the open period."""

from contextvars import Context
from math import inf

import pytest
from clocks import Clock
from test_limited import show

from brama import Circuit, Client, Rejected


def retry_delay(circuit: Circuit) -> float | None:
    with pytest.raises(Rejected) as caught:
        circuit.call(int)
    return caught.value.retry_after


@pytest.mark.parametrize("offline", [False, True])
def test_the_retry_delay_grows_while_callers_return(brama_client: Client, offline: bool) -> None:
    clock = Clock(circuit := brama_client.circuit("pay"))
    circuit._gate().shared.random = lambda: 0
    for generation in (1, 2):
        if offline:
            circuit.open(expiry=3)
        else:
            show(circuit, admit="none", state="open", retry_after_ms=3000, generation=generation)
        clock.now += 1
        assert retry_delay(circuit) == 2
        clock.now += 2
        if offline:
            Context().run(circuit.guard().__enter__)
        for pause, expected in [(0, 0.5), (2, 0.5), (0.5, 1.5), (1.5, 4.5), (4.5, 13.5), (13.5, 20)]:
            clock.now += pause
            assert retry_delay(circuit) == expected


def test_the_retry_delay_is_spread_and_covers_the_pause_for_permits(brama_client: Client) -> None:
    clock = Clock(circuit := brama_client.circuit("pay"))
    (gate := circuit._gate()).shared.random = lambda: 1
    assert retry_delay(show(circuit, admit="none", state="open", retry_after_ms=0)) == 0.75
    clock.now += 0.75
    show(circuit, admit="ask", state="half_open", generation=2)
    for pause, expected in [(1, 3), (7, 7)]:
        with gate.shared.lock:
            gate.on_permit(None, pause)
        assert retry_delay(circuit) == expected


@pytest.mark.parametrize("seconds", [0.1, 1, 15])
def test_a_job_with_five_retries_outlasts_the_probe(brama_client: Client, seconds: float) -> None:
    clock = Clock(circuit := brama_client.circuit("pay"))
    circuit.open(expiry=3)
    clock.now += retry_delay(circuit) or inf
    probe, retries = Context().run(circuit.guard().__enter__), 1
    while clock.now < 3 + seconds:
        clock.now += retry_delay(circuit) or inf
        retries += 1
    probe.__exit__(None, None, None)
    assert (circuit.call(int), retries <= 5) == (0, True)

"""The retry delay of a limited circuit, and for how long an outer call shares its slot."""

from math import inf

import pytest
from test_shedding import passes

from brama import Circuit, Client
from brama._base.wire import Json
from support import fail

SHED = {"shedding": {"share": 0}}


def show(circuit: Circuit, **fields: object) -> Circuit:
    with (gate := circuit._gate()).shared.lock:
        gate.set_offline_at(inf)
        gate.on_view({"admit": "all", "generation": 1, "report": {"load": True}} | fields, streamed=True)
    return circuit


def test_rejections_get_one_time_after_the_other(brama_client: Client) -> None:
    circuit, now, draw = brama_client.circuit("pay"), 0.0, 0.5
    shared = circuit._gate().shared
    shared.now, shared.random = lambda: now, lambda: draw
    retry_delay = circuit.with_fallback(lambda rejected: rejected.retry_after)(float)
    rejection: Json = {"retry_after_ms": 1000, "spacing_ms": 2000, "max_backlog_ms": 5000}
    show(circuit, **SHED, rejection=rejection)
    assert [retry_delay() for _ in range(5)] == [1, 3, 5, 1, 3]
    now, draw = 1, 0
    show(circuit, **SHED, rejection=rejection, generation=2)
    assert retry_delay() == 3.5
    show(circuit, **SHED, rejection={"retry_after_ms": 1000})
    assert [retry_delay(), retry_delay()] == [1, 1]
    assert passes(show(circuit))


@pytest.mark.parametrize(("down", "failures"), [(False, 3), (True, 1)])
def test_failures_inside_end_the_sharing(brama_client: Client, down: bool, failures: int) -> None:
    with (circuit := show(brama_client.circuit("pay", ignore=KeyError))).guard():
        show(circuit, **SHED, rejection={"down": down})
        for _ in range(failures):
            fail(circuit, KeyError())
            assert passes(circuit)
            fail(circuit, OSError())
        assert not passes(circuit)


def test_failures_before_a_limit_end_the_sharing_too(brama_client: Client) -> None:
    with (circuit := show(brama_client.circuit("pay"))).guard():
        for _ in range(3):
            fail(circuit, OSError())
        assert not passes(show(circuit, **SHED))


def test_a_call_shares_its_slot_only_in_its_generation(brama_client: Client) -> None:
    with (circuit := show(brama_client.circuit("pay"))).guard():
        with show(circuit, generation=2).guard():
            assert passes(show(circuit, **SHED, generation=2))
        assert not passes(circuit)

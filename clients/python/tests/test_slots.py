"""The fast path of a decorator shares its slot, and gives it back at any end."""

from concurrent.futures import Future
from contextlib import suppress
from contextvars import Context, copy_context

import pytest
from test_limited import SHED, show
from test_shedding import passes

from brama import Client


@pytest.mark.parametrize("end", ["value", "error", "future"])
def test_a_call_from_before_a_limit_shares_its_slot_until_its_end(brama_client: Client, end: str) -> None:
    circuit, future, contexts = show(brama_client.circuit("pay")), Future[None](), list[Context]()

    @circuit
    def outer() -> object:
        assert passes(show(circuit, **SHED))
        assert not Context().run(passes, circuit)
        contexts.append(copy_context())
        if end == "error":
            raise OSError
        return future if end == "future" else None

    assert (gate := circuit._gate()).fast
    with suppress(OSError):
        outer()
    assert not passes(circuit)
    assert contexts[0].run(passes, circuit) == (end == "future")
    future.set_result(None)
    assert not contexts[0].run(passes, circuit)
    assert gate.load.state(0, gate.shared.now())["running"] == 0

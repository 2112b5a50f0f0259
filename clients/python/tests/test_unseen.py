"""The warning of lazy queries. tests/integrations/sdks has Django's."""

from types import SimpleNamespace

import pytest
import sqlalchemy.orm

from brama import Client
from support import half_open, totals


def test_other_results_are_left_alone(brama_client: Client, caplog: pytest.LogCaptureFixture) -> None:
    class LazyResponse:
        status = property(lambda _: pytest.fail("the getter has run"))

    circuit = brama_client.circuit("pay")
    circuit.call(LazyResponse)
    circuit.call(SimpleNamespace, status=503)
    assert ("cannot see" in caplog.text, totals(circuit)) == (False, (2, 0, 0, 0))


def test_a_lazy_query_warns_once(brama_client: Client, caplog: pytest.LogCaptureFixture) -> None:
    for _ in range(2):
        brama_client.circuit("db").call(sqlalchemy.orm.Session().query, sqlalchemy.literal(1))
    assert caplog.text.count("the end of a returned Query: run the query") == 1
    assert totals(brama_client.circuit("db")) == (0, 0, 2, 0)


def test_the_third_probe_with_a_lazy_query_closes_the_circuit(brama_client: Client) -> None:
    circuit = half_open(brama_client.circuit("db"))
    for state in ("half_open", "half_open", "closed"):
        circuit.call(sqlalchemy.orm.Session().query, sqlalchemy.literal(1))
        assert circuit.state == state

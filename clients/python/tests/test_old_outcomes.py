"""Outcomes that have waited too long count only in the totals, with their classes and facts."""

from math import inf

from test_facts import ApiError

from brama import Client, Policy
from brama._admission.view import Reporting
from brama._outcome.verdict import Facts, Failure
from support import fail


def test_old_client_errors_stay_client_errors(client: Client) -> None:
    circuit = client.circuit("old outcomes", Policy(adaptive=True))
    circuit.call(int)
    assert client.flush()
    gate = circuit._gate()
    declined = ApiError(http_status=402, code="expired_card")
    # With the lock, no report takes an outcome before it is old.
    with gate.shared.lock:
        for error in 3 * [ApiError(http_status=404), declined] + [ApiError(http_status=503), OSError()]:
            fail(circuit, error)
            circuit.call(int)
        gate.recorder.settle(gate.shared.now())
        gate.recorder.buffer.expire(inf)
        assert gate.recorder.buffer.old.summary.counts["failures"] == 8
    status = circuit.status()
    assert (status.failures, status.data["wrong_requests"], client.health().dropped) == (8, 6, 0)


def test_the_old_item_keeps_classes_and_facts_within_its_bounds(brama_client: Client) -> None:
    buffer = brama_client.circuit("pay")._gate().recorder.buffer
    for number in [0, *range(40)]:
        failure = Failure("boom", f"Error{number}", None)
        failure.facts = Facts(402, (f"code{number}",))
        item = buffer.item_for(1, "", failure, "", 0)
        item.add("failures", 1, failure)
        item.facts.add(failure, 1)
        buffer.expire(1)
    [(_, old)] = buffer.take(Reporting({}), 1, regular=True)
    expected = {f"Error{number}": 1 if number else 2 for number in range(16)}
    assert (old["generation"], old["summary"]["failures"], old["classes"]) == (0, 41, expected)
    assert {entry["class"]: entry["failures"] for entry in old["facts"]} == expected

"""What rejections, statuses, events and the log say about an outage."""

import logging
import pickle
import queue
from contextlib import suppress

import freezegun
import pytest

from brama import Circuit, Client, Event, Policy, Rejected
from conformance.expect import until
from support import fail, throw

REJECTS = "the circuit {} rejects calls (open): its calls have failed, or somebody has opened it"
ADMITS = "the circuit {} admits calls again"


@pytest.fixture(autouse=True)
def _all_lines(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "brama")


def rejection(circuit: Circuit) -> Rejected:
    with pytest.raises(Rejected) as caught:
        circuit.call(int)
    return caught.value


def test_the_log_has_one_pair_of_lines_for_an_outage(
    brama_client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    circuit = brama_client.circuit("pay", Policy(max_attempts=1, expiry=60))
    with freezegun.freeze_time() as clock:
        for _ in range(3):  # All but the first are probes.
            fail(circuit, OSError("PRIVATE"))
            assert pickle.loads(pickle.dumps(rejection(circuit))).cause == "open"
            clock.tick(61)
        circuit.call(int)
        lines = [(record.levelname, record.getMessage()) for record in caplog.records]
        rejects = REJECTS.format("pay") + ". The last failure in this process: OSError: PRIVATE"
        assert lines == [("WARNING", rejects), ("INFO", ADMITS.format("pay"))]

        caplog.clear()
        for _ in range(5):
            circuit.reset()
            circuit.open()
            rejection(circuit)
            clock.tick(1)
        assert caplog.messages == []
        clock.tick(10)
        rejection(circuit)
        assert caplog.messages == [REJECTS.format("pay")]


def test_many_circuits_do_not_flood_the_log(brama_client: Client, caplog: pytest.LogCaptureFixture) -> None:
    circuits = [brama_client.circuit(str(name), Policy(expiry="never")) for name in range(1000)]
    with freezegun.freeze_time() as clock:
        for circuit in circuits:
            circuit.open()
            rejection(circuit)
        for circuit in circuits[1:]:
            circuit.reset()
        assert caplog.messages == [REJECTS.format(name) for name in range(20)]
        caplog.clear()
        clock.tick(11)
        rejection(circuits[0])
    counts = ["980 more circuits reject calls", "980 more circuits admit calls again"]
    assert caplog.messages == [*counts, *(ADMITS.format(name) for name in range(1, 20))]


def test_the_end_of_a_ramp_is_logged_without_a_call(client: Client, caplog: pytest.LogCaptureFixture) -> None:
    circuit = client.circuit("ramp", Policy(ramp_duration=1, ramp_min=0.01))
    circuit.open(expiry=3600)
    rejection(circuit)
    circuit.open(expiry=0.001)
    until(lambda: circuit.state, "half_open")
    while circuit.state != "closed":
        with suppress(Rejected):
            circuit.call(int)
    until(lambda: caplog.messages, [REJECTS.format("ramp"), ADMITS.format("ramp")])


def test_a_standalone_client_has_conditions(brama_client: Client) -> None:
    circuit, events = brama_client.circuit("pay", Policy(max_attempts=2, expiry=0.001)), queue.Queue[Event]()
    with brama_client.subscribe(events.put, circuit, events="condition_change"):
        for condition in ("healthy", "failing", "down"):
            assert circuit.status().condition == condition
            until(lambda: circuit.state != "open", True)
            fail(circuit, OSError())
        circuit.reset()
        assert [events.get(timeout=60).condition for _ in range(2)] == ["down", "healthy"]


def test_an_adaptive_outage_is_down(client: Client, caplog: pytest.LogCaptureFixture) -> None:
    circuit, events = client.circuit("dead", Policy(adaptive=True)), queue.Queue[Event]()
    circuit.register()
    for _ in range(300):
        circuit.call(int)
    assert client.flush()
    rejections: list[Rejected] = []
    call = circuit.with_fallback(lambda rejected, _: rejections.append(rejected))(throw)

    def outage() -> list[object]:
        for _ in range(200):
            with suppress(OSError):
                call(OSError("PRIVATE"))
        last = rejections[-1] if rejections else Rejected("")
        return [circuit.status().condition, last.cause, last.reason, last.retry_after == 0.1]

    with client.subscribe(events.put, circuit, events="condition_change"):
        until(outage, ["down", "shedding", "OSError", False])
        assert events.get(timeout=60).condition in ("limited", "down")
        circuit.reset()
        while events.get(timeout=60).condition != "healthy":
            pass
    until(lambda: ADMITS.format("dead") in caplog.messages, True)
    assert "the circuit dead rejects calls (" in caplog.text
    assert "The last failure in this process: OSError: PRIVATE" in caplog.text
    assert "PRIVATE" not in "".join(map(str, rejections))

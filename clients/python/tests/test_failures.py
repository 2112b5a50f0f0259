"""The outcome, the class and the reason of an exception."""

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc
import pytest

from brama import Circuit, Client, Policy, Rejected
from support import fail, totals

VECTORS = json.loads((Path(__file__).parents[3] / "tests/conformance/reasons.json").read_text("utf-8"))
ONE = Policy(max_attempts=1)


def reason_of(circuit: Circuit) -> str | None:
    with pytest.raises(Rejected) as caught:
        circuit.call(int)
    circuit.reset()
    return caught.value.reason


def test_reasons_are_those_of_all_clients(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay", ONE)
    for vector in [*VECTORS, {"text": "half \ud83d!", "reason": "half  !"}]:
        with circuit.guard() as call:
            call.fail(vector["text"])
        assert reason_of(circuit) == vector["reason"]


def test_the_program_chooses_the_reason_and_the_class(monkeypatch: pytest.MonkeyPatch) -> None:
    client = Client(standalone=True, reason=lambda error: f"{error.args[1]} token=SECRET\nmore")
    circuit = client.circuit("pay", Policy(classes={"quota": 1}), classify=lambda _: "quota")
    fail(circuit, OSError(1, "chosen"))
    assert reason_of(circuit) == "chosen token=***"
    fail(circuit, OSError("personal data, for which the function fails"))
    assert reason_of(circuit) == "OSError"

    monkeypatch.setenv("BRAMA_REASONS", "type")
    circuit = Client(standalone=True).circuit("pay", ONE)
    fail(circuit, KeyError("personal data"))
    assert reason_of(circuit) == "KeyError"


def test_a_broken_exception_passes_unchanged(brama_client: Client) -> None:
    class Broken(Exception):
        def __str__(self) -> str:
            raise LookupError

        @property
        def response(self) -> None:
            raise LookupError

    circuit = brama_client.circuit("pay", ONE)
    fail(circuit, Broken())
    assert reason_of(circuit) == "Broken"


def test_a_wrapped_rejection_is_ignored(brama_client: Client) -> None:
    circuit, wrapper = brama_client.circuit("pay"), RuntimeError()
    wrapper.__cause__ = Rejected("other")
    fail(circuit, wrapper)
    assert totals(circuit) == (0, 0, 1, 0)
    if sys.version_info >= (3, 11):
        fail(circuit, ExceptionGroup("", [Rejected("other"), ExceptionGroup("", [wrapper])]))  # noqa: F821
        fail(circuit, ExceptionGroup("", [Rejected("other"), OSError()]))  # noqa: F821
        assert totals(circuit) == (0, 1, 2, 0)


def test_the_codes_of_grpc_are_classes(brama_client: Client) -> None:
    def answer(code: bytes, context: Any) -> None:
        context.abort(grpc.StatusCode[code.decode()], "why")

    methods = {"Pay": grpc.unary_unary_rpc_method_handler(answer)}
    circuit = brama_client.circuit("pay", Policy(classes={"NOT_FOUND": "ignored", "timeout": 1}))
    with ThreadPoolExecutor(1) as pool:
        server = grpc.server(pool, [grpc.method_handlers_generic_handler("Bank", methods)])
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
            for code in (b"NOT_FOUND", b"UNAVAILABLE", b"DEADLINE_EXCEEDED"):
                with pytest.raises(grpc.RpcError):
                    circuit.call(channel.unary_unary("/Bank/Pay"), code)
        server.stop(None).wait()
    assert totals(circuit) == (0, 2, 1, 0)
    assert reason_of(circuit) == "_InactiveRpcError: DEADLINE_EXCEEDED: why"

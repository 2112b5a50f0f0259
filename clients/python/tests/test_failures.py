"""The outcome, the class and the reason of an exception."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc
import pybreaker
import pytest
import redis

from brama import Client, Policy, Rejected
from support import fail, reason_of, throw, totals

VECTORS = json.loads((Path(__file__).parents[3] / "tests/conformance/reasons.json").read_text("utf-8"))
ONE = Policy(max_attempts=1)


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

    monkeypatch.setenv("BRAMA_REASONS", "text")
    circuit = Client(standalone=True).circuit("pay", ONE)
    fail(circuit, OSError("no token=SECRET"))
    assert reason_of(circuit) == "OSError: no token=***"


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
    fail(circuit, ExceptionGroup("", [Rejected("other"), ExceptionGroup("", [wrapper])]))
    fail(circuit, ExceptionGroup("", [Rejected("other"), OSError()]))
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
    assert reason_of(circuit) == "_InactiveRpcError: DEADLINE_EXCEEDED"


def test_a_rule_for_the_type_comes_before_one_for_timeouts(brama_client: Client) -> None:
    class ReadTimeout(Exception):
        pass

    policy = Policy(classes={"ReadTimeout": "ignored", "timeout": 100})
    circuit = brama_client.circuit("pay", policy)
    for error in (TimeoutError(), TimeoutError(), ReadTimeout()):
        with pytest.raises(type(error)):
            circuit(throw)(error)
    assert totals(circuit) == (0, 2, 1, 0)
    fail(brama_client.circuit("pay", classify=lambda _: "timeout"), ReadTimeout())
    assert totals(circuit) == (0, 3, 1, 0)


def test_the_limiters_of_the_process_are_ignored(brama_client: Client) -> None:
    circuit, breaker = brama_client.circuit("pay"), pybreaker.CircuitBreaker()
    bulkhead, pool = asyncio.Queue[int](1), redis.BlockingConnectionPool(max_connections=1, timeout=0)
    breaker.open()
    bulkhead.put_nowait(1)
    pool.pool.get()
    with pytest.raises(pybreaker.CircuitBreakerError):
        circuit.call(breaker.call, int)
    with pytest.raises(asyncio.QueueFull):
        circuit.call(bulkhead.put_nowait, 1)
    with pytest.raises(redis.ConnectionError):
        circuit.call(pool.get_connection)
    assert totals(circuit) == (0, 0, 3, 0)

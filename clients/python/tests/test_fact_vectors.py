"""The trees of errors that all clients share: "Vectors" in tests/conformance/README.md."""

import asyncio
import builtins
import json
from collections.abc import Callable
from pathlib import Path

import grpc
import pytest
from test_facts import ApiError

from brama import Rejected
from brama._base.wire import Json
from brama._outcome.classifier import classify_error
from brama._rules import Rules
from support import throw

VECTORS = json.loads((Path(__file__).parents[3] / "tests/conformance/facts.json").read_text("utf-8"))
GROUP = getattr(builtins, "BaseExceptionGroup", lambda _, members: ApiError(exceptions=members))
KINDS: dict[str, Callable[[Json], BaseException]] = {
    "plain": lambda _: RuntimeError(),
    "http": lambda tree: ApiError(**{name: tree.get(name) for name in ("status", "code", "retry_after_ms")}),
    "grpc": lambda tree: grpc.aio.AioRpcError(grpc.StatusCode[tree["code"]], None, None),
    "sql": lambda tree: ApiError(sqlstate=tree["sqlstate"], severity=tree.get("severity")),
    "timeout": lambda _: TimeoutError(),
    "network": lambda _: ConnectionRefusedError(),
    "cancelled": lambda _: asyncio.CancelledError(),
    "rejected": lambda _: Rejected("other"),
    "group": lambda tree: GROUP("", [build(member) for member in tree["members"]]),
}


def build(tree: Json) -> BaseException:
    error = KINDS[tree["kind"]](tree)
    if "cause" in tree:
        error.__cause__ = build(tree["cause"])
    return error


def work(tree: Json) -> None:
    def second_request() -> None:
        raise build(tree)

    if "handling" not in tree:
        raise build(tree)
    try:
        throw(build(tree["handling"]))
    except Exception:
        second_request()


def without_types(facts: Json) -> Json:
    codes = [code for code in facts.get("codes", ()) if code != "ApiError"]
    members = [without_types(member) for member in facts.get("members", ())]
    facts = facts | {"types": [], "codes": codes, "members": members}
    return {name: value for name, value in facts.items() if value != []}


@pytest.mark.parametrize("vector", VECTORS, ids=lambda vector: vector["name"])
def test_facts_are_those_of_all_clients(vector: Json) -> None:
    with pytest.raises(type(build(vector["error"]))) as caught:
        work(vector["error"])
    _, failure = classify_error(Rules(), caught.value, 0, works=False)
    assert failure
    assert without_types(failure.facts.to_json()) == vector["facts"]

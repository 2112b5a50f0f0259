"""The vectors for reports, and the optional features of docs/internals/protocol.md."""

import json
import re
from fnmatch import fnmatch
from pathlib import Path

import pytest

from brama import Client
from brama._admission.gate import Gate
from brama._admission.ticket import Running, Ticket
from brama._base.wire import Json
from brama._outcome.verdict import Failure, Kind
from brama._session.runtime import Runtime

ROOT = Path(__file__).parents[3]
SUITE = ROOT / "tests/conformance"
VECTORS = json.loads((SUITE / "reports.json").read_bytes())
KINDS: dict[str, Kind] = {"success": "successes", "failure": "failures", "ignored": "ignored"}


def without_defaults(fields: Json) -> Json:
    kept = {
        name: value for name, value in fields.items() if value is not None and (value or name != "classes")
    }
    return {name: without_defaults(value) if name == "results" else value for name, value in kept.items()}


@pytest.mark.parametrize("vector", VECTORS, ids=[vector["name"] for vector in VECTORS])
def test_calls_give_their_items(vector: Json) -> None:
    # These parts of a client start no thread, so nothing connects or reports.
    shared = Runtime(Client("127.0.0.1:1")._settings, alone=False).shared
    shared.cluster, shared.max_share = "c", vector.get("max_share", 1)
    gate = Gate(shared, {"identifier": "a"}, {})
    recorder, now = gate.recorder, shared.now()
    with shared.lock:
        gate.on_view(vector["view"] | {"admit": "all"}, True)
        for step in [each for each in vector["steps"] for _ in range(each.get("times", 1))]:
            now += 0.001
            call = Running()
            call.ticket = Ticket(vector["view"]["generation"], "c", step.get("permit_id", ""))
            call.began, call.was_slow = now, step.get("was_slow", False)
            if "report" in step:
                items = [
                    without_defaults(item) for _, item in recorder.take(step["report"] == "regular", now)
                ]
                assert json.loads(json.dumps(items)) == step["items"]
            elif step["call"] == "slow":
                recorder.count_slow(call, now)
            else:
                failure = Failure(
                    step.get("reason", "boom"), step.get("class", ""), step.get("retry_after_ms")
                )
                kind = KINDS[step["call"]]
                recorder.count_end(
                    call, kind, failure if kind == "failures" else None, step.get("draw", 0), now
                )


def test_the_protocol_and_the_suite_have_the_same_optional_features() -> None:
    optional = json.loads((SUITE / "optional.json").read_bytes())
    section = (
        (ROOT / "docs/internals/protocol.md")
        .read_text()
        .split("\n## Optional features\n")[1]
        .split("\n## ")[0]
    )
    assert re.findall(r"^\| `(\w+)` ", section, re.MULTILINE) == list(optional)
    scenarios = [
        f"{file.stem}/{name}"
        for file in SUITE.glob("scenarios/*.json")
        for name in json.loads(file.read_bytes())
    ]
    patterns = [pattern for patterns in optional.values() for pattern in patterns]
    assert [pattern for pattern in patterns if not any(fnmatch(name, pattern) for name in scenarios)] == []

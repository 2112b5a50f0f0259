"""Tracebacks and pickles name the modules of classes, and workers of two releases share pickles."""

import pickle
from io import BytesIO
from pathlib import Path
from typing import Any

import pytest

import brama
from brama._client import isolated
from support import totals

PICKLES = sorted(Path(__file__).with_name("pickles").glob("*.pickle"))


def test_public_classes_keep_their_modules() -> None:
    modules = {
        "brama._circuit": ["Call", "Circuit", "Status"],
        "brama._client": ["Client", "Health"],
        "brama._errors": ["BramaError", "CallTimeout", "ClusterError", "ConfigError", "Rejected"],
        "brama._policy": ["Policy"],
        "brama._subscription": ["Event", "Subscription"],
    }
    expected = {name: module for module, names in modules.items() for name in names}
    assert {name: getattr(brama, name).__module__ for name in expected} == expected


def test_a_pickled_circuit_names_only_what_the_last_release_has() -> None:
    named = set[str]()

    class Recorder(pickle.Unpickler):
        def find_class(self, module: str, name: str) -> Any:
            named.add(f"{module}.{name}")
            return super().find_class(module, name)

    circuit = brama.Client("127.0.0.1:1").circuit("pay", exclude=KeyError)
    assert Recorder(BytesIO(pickle.dumps(circuit))).load().name == "pay"
    assert {name for name in named if name.startswith("brama.")} == {
        "brama._circuit.Circuit",
        "brama._client.Client",
        "brama._client._is_one_of",
        "brama._rules.Rules",
        "brama._settings.Endpoint",
        "brama._settings.Settings",
    }


@pytest.mark.parametrize("path", PICKLES, ids=lambda path: path.stem)
def test_the_pickles_of_a_release_load_and_work(path: Path, url: str) -> None:
    stored = pickle.loads(path.read_bytes())
    assert stored["policy"] == brama.Policy(max_attempts=3, classes={"404": "ignored"})
    assert [(rejected.circuit, rejected.cause) for rejected in stored["rejections"]] == 2 * [("pay", "open")]
    with isolated(), stored["session"] as session:
        assert [session.get(f"{url}/{status}").status_code for status in (200, 503)] == [200, 503]
        assert stored["call"](int) == 0
        assert totals(stored["client"].circuit("pay")) == (2, 1, 0, 0)


@brama.Client(standalone=True).circuit("pay")
def charge() -> None:
    pass


def test_the_pickle_of_a_guarded_function_has_only_its_name() -> None:
    assert b"brama" not in (stored := pickle.dumps(charge))
    assert pickle.loads(stored) is charge

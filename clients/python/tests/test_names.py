"""Tracebacks and pickles name the modules of classes, and workers of two releases share pickles."""

import pickle
from io import BytesIO
from typing import Any

import brama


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


def test_a_pickled_circuit_names_only_what_release_0_11_has() -> None:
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

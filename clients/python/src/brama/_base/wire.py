"""The JSON of the protocol: "Encoding" in docs/internals/protocol.md."""

import json
from typing import Any

Json = dict[str, Any]
# The scope and the identifier of a circuit.
Key = tuple[str | None, str]
_to_json = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), check_circular=False).encode


def key_of(name: Json) -> Key:
    return name.get("scope"), name["identifier"]


def seconds(message: Json, field: str, default: float = 0) -> float:
    """Converts a field of milliseconds. `default` is in milliseconds, too."""
    return float(message.get(field, default)) / 1000


def encode(value: object) -> bytes:
    return _to_json(value).encode(errors="replace")


def decode(data: bytes) -> Json:
    # A null counts as a missing field. Nodes rarely send one, and the hook would triple the cost.
    drop_nulls = (lambda pairs: {k: v for k, v in pairs if v is not None}) if b"null" in data else None
    value = json.loads(data, object_pairs_hook=drop_nulls)
    if not isinstance(value, dict):
        raise ValueError("the response is no JSON object")
    return value

"""What a client has reported about its failures, and what the node has made of that."""

from collections import defaultdict
from collections.abc import Iterable

from conformance.expect import Json

# The class and the number are aspects of their own, and a duration differs in each run.
_NO_FACTS = ("class", "failures", "duration_ms")


def judgement_of(circuit: Json) -> dict[str, str]:
    """The aspects of the last failure in the node's status of a circuit."""
    aspects = {
        "class": ", ".join(sorted(circuit.get("last_classes", ()))),
        "meaning": circuit.get("last_meaning"),
        "code": circuit.get("last_code"),
    }
    return {aspect: value for aspect, value in aspects.items() if value}


def facts_by_circuit(requests: Iterable[Json]) -> dict[str, dict[str, str]]:
    """One aspect for each field of the facts. A batch that was sent again changes nothing."""
    values: dict[str, dict[str, set[str]]] = defaultdict(lambda: defaultdict(set))
    for item in (item for request in requests for item in request.get("items") or ()):
        for entry in item.get("facts") or ():
            for name, text in _fields(entry).items():
                values[item["name"]["identifier"]][f"fact {name}"].add(text)
    return {
        circuit: {aspect: "; ".join(sorted(texts)) for aspect, texts in aspects.items()}
        for circuit, aspects in values.items()
    }


def _fields(facts: Json) -> dict[str, str]:
    """To a node, a field with its default value is the same as none."""
    return {name: _text(value) for name, value in sorted(facts.items()) if value and name not in _NO_FACTS}


def _text(value: object) -> str:
    if isinstance(value, dict):
        return "{" + " ".join(map("=".join, _fields(value).items())) + "}"
    if isinstance(value, list):
        return ",".join(map(_text, value))
    return "yes" if value is True else str(value)

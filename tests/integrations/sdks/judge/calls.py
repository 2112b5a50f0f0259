"""Observes single calls."""

from conformance.driver import Driver
from conformance.expect import Json

from .databases import PRIVATE, Databases
from .library import Library
from .server import serving
from .table import NONE, Row

_OUTCOMES = {"successes": "success", "failures": "failure", "ignored": "ignored"}
# A client ignores a timeout during which its process has stalled.
_TRIES = {"hang": 5, "timeout": 5}


def observe(library: Library, driver: Driver, databases: Databases) -> list[Row]:
    """What the node shows after one call, for each answer of the library's API."""
    if library.is_database:
        calls = databases.calls(library.api)
        return [_observe_call(library, driver, answer, fields) for answer, fields in calls.items()]
    return [_observe_request(library, driver, answer) for answer in library.answers]


def _observe_request(library: Library, driver: Driver, answer: str) -> Row:
    with serving(lambda: library.answers[answer]) as url:
        return _observe_call(library, driver, answer, {"url": url})


def _observe_call(library: Library, driver: Driver, answer: str, fields: Json) -> Row:
    for _ in range(_TRIES.get(answer, 1)):
        circuit = library.new_circuit([driver])
        library.call(driver, circuit, answer=answer, **fields)
        driver.ask("flush")
        status = library.status(circuit)
        outcome = "+".join(name for total, name in _OUTCOMES.items() for _ in range(status["totals"][total]))
        if outcome != "ignored":
            break
    leaks = {field: value for field, value in status.items() if PRIVATE in str(value)}
    assert not leaks, f"{library.name}, {answer}: the status shows a key or a value: {leaks}"
    found = (outcome, status.get("last_meaning"), status.get("last_code"), "+".join(status["last_classes"]))
    return Row(library.language, library.name, answer, *(value or NONE for value in found))

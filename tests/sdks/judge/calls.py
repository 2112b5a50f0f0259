"""Observes single calls."""

from conformance.driver import Driver

from .library import Library
from .server import serving
from .table import NONE, Row

_OUTCOMES = {"successes": "success", "failures": "failure", "ignored": "ignored"}
# A client ignores a timeout during which its process has stalled.
_TRIES_OF_A_HANG = 5


def observe(library: Library, driver: Driver, answer: str) -> Row:
    """What the node shows after one call that gets this answer."""
    for _ in range(_TRIES_OF_A_HANG if answer == "hang" else 1):
        circuit = library.new_circuit([driver])
        with serving(lambda: library.answers[answer]) as url:
            library.call(driver, circuit, url, answer)
        driver.ask("flush")
        status = library.status(circuit)
        outcome = "+".join(name for total, name in _OUTCOMES.items() for _ in range(status["totals"][total]))
        if outcome != "ignored":
            break
    found = (outcome, status.get("last_meaning"), status.get("last_code"), "+".join(status["last_classes"]))
    return Row(library.language, library.name, answer, *(value or NONE for value in found))

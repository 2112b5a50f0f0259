"""Warns of results whose work goes on, or has not begun."""

from .._base.log import log

AWAIT_IT = "await it inside a guarded `async def`"
READ_IT = "open it and read it to its end inside `with circuit.guard()` or `async with circuit.guard()`"
RUN_IT = "run the query and read its rows inside the guarded call"
_MESSAGE = (
    "the circuit %s cannot see the end of a returned %s: %s. "
    "Until then, its failures do not count. warn_unseen=False turns this warning off"
)
_MAX_WARNINGS = 64


class Unseen:
    """Warns once for each type. It needs no lock."""

    def __init__(self, warns: bool) -> None:
        self._capacity = _MAX_WARNINGS if warns else 0
        self._warned: dict[str, object] = {}

    def warn(self, kind: type, circuit: object, remedy: str) -> None:
        name, first = f"{kind.__module__}.{kind.__name__}", object()
        if len(self._warned) < self._capacity and self._warned.setdefault(name, first) is first:
            log.warning(_MESSAGE, circuit, kind.__name__, remedy)

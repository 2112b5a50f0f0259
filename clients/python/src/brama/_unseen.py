"""Warns of results whose work goes on after their call has counted as a success."""

from contextlib import suppress
from types import AsyncGeneratorType

from ._errors import log

AWAIT_IT = "await it inside a guarded `async def`"
_READ_IT = "open it and read it to its end inside `with circuit.guard()` or `async with circuit.guard()`"
_MESSAGE = (
    "the circuit %s cannot see the end of a returned %s: %s. "
    "Until then, its failures count as successes. warn_unseen=False turns this warning off"
)
_MAX_TYPES, _MAX_WARNINGS = 512, 64
# Files, connections and collections are finished results, whatever their names.
_OF_FINISHED = ("read", "write", "recv", "receive", "__len__")


class Unseen:
    """Warns once for each type. It needs no lock."""

    def __init__(self, warns: bool) -> None:
        # The types that `examine` has had, by their ids. A type need not be hashable.
        self.examined: dict[int, type] = {}
        self._room = _MAX_WARNINGS if warns else 0
        self._warned: dict[str, object] = {}

    def examine(self, kind: type, circuit: object) -> None:
        """Warns if results of this type are streams."""
        if len(self.examined) >= _MAX_TYPES:
            self.examined.clear()
        self.examined[id(kind)] = kind
        with suppress(Exception):  # A metaclass is code of others.
            if _is_stream(kind):
                self.warn(kind, circuit, _READ_IT)

    def warn(self, kind: type, circuit: object, advice: str) -> None:
        name, first = f"{kind.__module__}.{kind.__name__}", object()
        if len(self._warned) < self._room and self._warned.setdefault(name, first) is first:
            log.warning(_MESSAGE, circuit, kind.__name__, advice)


def _is_stream(kind: type) -> bool:
    def has(*names: str) -> bool:
        return any(hasattr(kind, name) for name in names)

    if kind is AsyncGeneratorType:
        return True
    names = " ".join(base.__name__ for base in kind.__mro__)
    if "StreamManager" in names or "ResponseContextManager" in names:
        return has("__enter__", "__aenter__")
    yields = has("__next__", "__aiter__") or (has("__iter__") and has("close"))
    return "Stream" in names and yields and not has(*_OF_FINISHED)

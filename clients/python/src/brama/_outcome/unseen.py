"""Warns of results that count as a success, although their work has failed or goes on."""

from types import AsyncGeneratorType

from .._base.log import log
from .failure import package_of
from .fields import stored_in

AWAIT_IT = "await it inside a guarded `async def`"
_READ_IT = "open it and read it to its end inside `with circuit.guard()` or `async with circuit.guard()`"
_RUN_IT = "run the query and read its rows inside the guarded call"
_RAISE_IT = "raise an error for it inside the guarded call, or use the adapter for requests or httpx"
_MESSAGE = (
    "the circuit %s cannot see the %s of a returned %s: %s. "
    "Until then, its failures count as successes. warn_unseen=False turns this warning off"
)
# Lazy queries, with the attribute that is set once they have run, if they have one.
_QUERIES = {
    "django.QuerySet": "_result_cache",
    "django.RawQuerySet": "_result_cache",
    "mongoengine.BaseQuerySet": "_result_cache",
    "peewee.BaseQuery": "_cursor_wrapper",
    "pymongo.Cursor": "_id",
    "pymongo.AsyncCursor": "_id",
    "sqlalchemy.Query": "",
    "sqlalchemy.Session": "",
    "sqlalchemy.AsyncSession": "",
}
_STATUSES = ("status_code", "status", "code")
_MAX_TYPES, _MAX_WARNINGS = 512, 64
# Files, connections and collections are finished results, whatever their names.
_OF_FINISHED = ("read", "write", "recv", "receive", "__len__")


class Unseen:
    """Warns once for each type. It needs no lock."""

    def __init__(self, warns: bool) -> None:
        # The types that need no further `examine`, by their ids. A type need not be hashable.
        self.examined: dict[int, type] = {}
        # The types of responses and of lazy queries, with the attribute that tells about a result.
        self._responses: dict[int, tuple[type, str]] = {}
        self._queries: dict[int, tuple[type, str]] = {}
        self._room = _MAX_WARNINGS if warns else 0
        self._warned: dict[str, object] = {}

    def examine(self, result: object, circuit: object) -> None:
        """Warns if the result is a failed response, a query that has not run, or a stream."""
        kind = type(result)
        try:
            if known := self._responses.get(id(kind)):
                if 500 <= (status := getattr(result, known[1])) < 600:
                    self.warn(kind, circuit, _RAISE_IT, f"status {status}")
            elif known := self._queries.get(id(kind)):
                if stored_in(result).get(known[1]) is None:
                    self.warn(kind, circuit, _RUN_IT)
            else:
                self._examine_first(result, circuit)
        except Exception:  # A metaclass is code of others, and a status can be missing.
            return

    def warn(self, kind: type, circuit: object, advice: str, unseen: str = "end") -> None:
        name, first = f"{kind.__module__}.{kind.__name__}", object()
        self.examined[id(kind)] = kind
        if len(self._warned) < self._room and self._warned.setdefault(name, first) is first:
            log.warning(_MESSAGE, circuit, unseen, kind.__name__, advice)

    def _examine_first(self, result: object, circuit: object) -> None:
        kind = type(result)
        for types in (self.examined, self._responses, self._queries):
            if len(types) >= _MAX_TYPES:
                types.clear()
        names = (f"{package_of(base)}.{base.__name__}" for base in kind.__mro__)
        if query := next((name for name in names if name in _QUERIES), None):
            self._queries[id(kind)] = kind, _QUERIES[query]
            self.examine(result, circuit)
        elif _is_stream(kind):
            self.warn(kind, circuit, _READ_IT)
        elif self._room and (attribute := _status_attribute(result)):
            self._responses[id(kind)] = kind, attribute
            self.examine(result, circuit)
        else:
            self.examined[id(kind)] = kind


def _status_attribute(result: object) -> str:
    """The name under which a response stores its status. Empty for other results."""
    if not any("Response" in base.__name__ for base in type(result).__mro__):
        return ""
    return next((name for name in _STATUSES if isinstance(stored_in(result).get(name), int)), "")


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

"""Recognizes return values that need a closer look, such as HTTP responses and lazy queries.

It knows their types by name, so it imports none of their libraries.
"""

from collections.abc import Mapping
from contextlib import suppress
from types import AsyncGeneratorType
from typing import Any, Literal, NamedTuple

from .failure import package_of
from .fields import stored_in
from .type_cache import cached_by_type

# The responses that HTTP clients get, with the attribute of their status. Those that a web
# framework sends are the program's own answers.
_RESPONSES = {
    **{
        f"{name}.Response": "status_code" for name in ("requests", "httpx", "httpx2", "niquests", "curl_cffi")
    },
    "aiohttp.ClientResponse": "status",
    "http.HTTPResponse": "status",
    "urllib3.BaseHTTPResponse": "status",
    "urllib3.HTTPResponse": "status",
    "tornado.HTTPResponse": "code",
}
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
# Files, connections and collections are finished results, whatever their names.
_OF_FINISHED = ("read", "write", "recv", "receive", "__len__")
# An open stream, a context manager that opens one, or a stream whose items the client cannot see.
StreamKind = Literal["open", "manager", "unseen"]


class Head(NamedTuple):
    status: int
    headers: Mapping[str, str]


class Shape(NamedTuple):
    """What the type of a result says."""

    kind: type
    status_attribute: str | None = None
    rows_attribute: str | None = None
    stream: StreamKind | None = None

    def head_of(self, result: Any) -> Head | None:
        """None unless the result is a response."""
        if self.status_attribute:
            with suppress(Exception):  # A subclass is code of others.
                return Head(int(getattr(result, self.status_attribute)), result.headers)
        return None

    def is_unrun_query(self, result: object) -> bool:
        return self.rows_attribute is not None and stored_in(result).get(self.rows_attribute) is None


@cached_by_type
def shape_of(kind: type) -> Shape:
    with suppress(Exception):  # A metaclass is code of others.
        names = [f"{package_of(base)}.{base.__name__}" for base in kind.__mro__]
        status, rows = (
            next((known[n] for n in names if n in known), None) for known in (_RESPONSES, _QUERIES)
        )
        return Shape(kind, status, rows, _stream_kind(kind))
    return Shape(kind)


def is_of_a_database(*objects: object) -> bool:
    """Whether one of them is a connection, a session or a transaction."""
    return any(hasattr(type(each), name) for each in objects for name in ("execute", "commit"))


def _stream_kind(kind: type) -> StreamKind | None:
    def has(*names: str) -> bool:
        return any(hasattr(kind, name) for name in names)

    if kind is AsyncGeneratorType:
        return "unseen"
    names, is_manager = " ".join(base.__name__ for base in kind.__mro__), has("__enter__", "__aenter__")
    if is_manager and ("StreamManager" in names or "ResponseContextManager" in names):
        return "manager" if "StreamManager" in names else "unseen"
    yields = has("__next__", "__aiter__") or (has("__iter__") and has("close"))
    is_stream = ("Stream" in names and yields) or (has("__anext__") and not is_manager)
    return "open" if is_stream and not has(*_OF_FINISHED) else None

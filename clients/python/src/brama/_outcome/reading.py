"""Reads the HTTP status, gRPC code or SQLSTATE of one exception, and ignores its causes."""

from contextlib import suppress
from enum import Enum
from http import HTTPStatus
from typing import Any, NamedTuple

from .databases import has_no_connection, is_fatal, sqlstate_of
from .failure import grpc_code, is_of_the_network, is_timeout, retried_status
from .fields import HEADERS, RESPONSES, RPC_CODES, STATUSES, Fields, fields_of

_MAX_PARTS, _MAX_LISTED = 16, 4


class Part(NamedTuple):
    """An error, or an object in it, such as a response."""

    owner: object
    fields: Fields


class Reading:
    """The fields of one error, and the answer that they state."""

    def __init__(self, error: BaseException) -> None:
        self.error, self.fields = error, fields_of(error)
        self.responses = parts_of([Part(error, self.fields)], RESPONSES)
        self.status = next(filter(None, map(_status, self.responses)), 0) or retried_status(error)
        self.rpc_code = _rpc_code(error, self.fields)
        self.sqlstate = sqlstate_of(error, self.fields)
        self.fatal = bool(self.sqlstate) and is_fatal(error, self.fields)
        # Empty if the error states no answer.
        self.answer = self.status or self.rpc_code or self.sqlstate
        self.timeout = is_timeout(error)
        self.network = not (self.answer or self.timeout) and (
            is_of_the_network(error) or has_no_connection(error, self.fields)
        )


def parts_of(owners: list[Part], names: tuple[str, ...]) -> list[Part]:
    """The owners and the objects in these fields of theirs, at any depth. Near ones come first."""
    parts = owners[:_MAX_PARTS]
    for part in parts:
        for value in values_of(part.fields, names):
            has_fields = not (issubclass(type(value), (str, bytes, int, BaseException)) or callable(value))
            if has_fields and len(parts) < _MAX_PARTS and all(value is not known.owner for known in parts):
                parts.append(Part(value, fields_of(value)))
    return parts


def values_of(fields: Fields, names: tuple[str, ...]) -> list[Any]:
    """The values of these fields. A list gives its first elements."""
    values: list[Any] = []
    for name in names:
        if (value := fields.get(name)) is not None:
            values += value[:_MAX_LISTED] if type(value) in (list, tuple) else [value]
    return values


def _status(part: Part) -> int:
    numbers = [*map(part.fields.get, STATUSES)]
    status, code = part.fields.get("status"), part.fields.get("code")
    # A `status` can be an exit code, which ends at 255. A `code` can be any number.
    if isinstance(status, int) and (status >= 300 or _is_of_http(part)):
        numbers.append(status)
    if isinstance(code, HTTPStatus) or (isinstance(code, int) and _is_of_http(part)):
        numbers.append(code)
    return next((int(number) for number in numbers if isinstance(number, int) and 100 <= number < 600), 0)


def _is_of_http(part: Part) -> bool:
    return not part.fields.keys().isdisjoint(HEADERS) or "http" in type(part.owner).__name__.lower()


def _rpc_code(error: BaseException, fields: Fields) -> str:
    """The name of a code of gRPC or Connect. Their libraries have it in an enumeration."""
    for code in values_of(fields, RPC_CODES):
        if isinstance(code, Enum) and hasattr(type(code), "DEADLINE_EXCEEDED"):
            return code.name
    with suppress(Exception):
        return grpc_code(error) or ""
    return ""

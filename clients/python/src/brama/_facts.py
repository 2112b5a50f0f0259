"""Finds what a dependency has said with a failure: "Facts" in docs/internals/protocol.md.

It knows the names that libraries give to their fields. It judges nothing, and reads no body.
"""

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import timedelta
from enum import Enum
from http import HTTPStatus
from itertools import islice
from traceback import walk_tb
from typing import Any

from ._failure import (
    TIMEOUT,
    grpc_code,
    is_of_the_network,
    is_timeout,
    parse_retry_after,
    retried_status,
    traits_of,
)
from ._reason import MAX_RETRY_SECONDS, TIMED_OUT, Facts

_MAX_ERRORS, _MAX_PARTS, _MAX_LISTED, _MAX_HEADERS, _MAX_CODES = 16, 16, 4, 128, 4
_CODE = re.compile("[A-Za-z][A-Za-z0-9_.-]{0,63}")
# The type of an envelope, and the `reason` of a response.
_NO_CODES = frozenset({"error", *(status.phrase for status in HTTPStatus)})

# The names of fields.
_CAUSES = ("reason", "cause", "exceptions", "inner_exception", "orig", "original_error", "original_exception")
_RESPONSES = ("response", "resp", "http_response", "raw_response", "meta", "ResponseMetadata")
_DETAILS = ("error", "Error", "errors", "error_details", "details")
# A getter with such a name can read from a socket, so only a stored value is taken.
_BODIES = ("body", "json_body", "data")
_STATUSES = ("status_code", "http_status", "http_status_code", "http_code", "HTTPStatusCode")
_HEADERS = ("headers", "http_headers", "response_headers", "HTTPHeaders")
_RPC_CODES = ("code", "status", "grpc_status_code")
# The most specific come first.
_CODES = ("code", "Code", "error_code", "errorCode", "reason", "type", "error_type", "error", "status")
_SECONDS_OF = {"retry_after_ms": 0.001, "retry_after": 1, "retry_after_seconds": 1}
_FIELDS = frozenset().union(
    _CAUSES, _RESPONSES, _DETAILS, _BODIES, _STATUSES, _HEADERS, _RPC_CODES, _CODES, _SECONDS_OF
)


def can_have_facts(error: BaseException) -> bool:
    """A quick check for an exception that `plain_failure` has accepted."""
    return not (
        error.__context__ is None
        and _FIELDS.isdisjoint(error.__dict__)
        and _FIELDS.isdisjoint(traits_of(type(error)).attributes)
    )


def facts_of(error: BaseException, error_class: str, with_codes: bool) -> Facts | None:
    """The facts, if the error has any. Raises nothing, whatever the error does."""
    if error_class == TIMEOUT:
        return TIMED_OUT
    with suppress(Exception):
        facts = _facts_of_chain(_chain(error))
        facts = facts if with_codes else facts._replace(codes=())
        return None if facts._replace(network=False) == Facts() else facts
    return None


def retry_ms_of(headers: Any) -> int | None:
    """The time to retry in a mapping of headers, or in a list of pairs."""
    with suppress(Exception):
        pairs = headers if isinstance(headers, list | tuple) else headers.items()
        found = {_text(name).lower(): _text(value) for name, value in islice(pairs, _MAX_HEADERS)}
        for name, unit in (("retry-after-ms", 0.001), ("retry-after", 1)):
            if (ms := _milliseconds(found.get(name), unit)) is not None:
                return ms
        return _milliseconds(parse_retry_after(found), 1)
    return None


class _Reading:
    """One error, without its causes."""

    def __init__(self, error: BaseException) -> None:
        self.error = error
        self.responses = _parts([error], _RESPONSES)
        self.status = next(filter(None, map(_status, self.responses)), 0) or retried_status(error)
        self.rpc_code = _rpc_code(error)

    def repeats(self, answer: "_Reading") -> bool:
        """An SDK adds its code to the error of its transport. That is still one answer."""
        return self.status == answer.status if answer.status else self.rpc_code == answer.rpc_code


def _facts_of_chain(chain: list[_Reading]) -> Facts:
    """`chain` begins with the innermost error."""
    answer = next((reading for reading in chain if reading.status or reading.rpc_code), chain[-1])
    inner = chain[: chain.index(answer)]
    telling = (reading for reading in chain if reading in inner or reading.repeats(answer))
    responses = [part for reading in telling for part in reading.responses]
    parts = _parts(responses, _DETAILS + _BODIES)
    found = _valid_codes(*(_field(part, name) for name in _CODES for part in parts))
    codes = [code for code in found if code not in _NO_CODES]
    last = _valid_codes(answer.rpc_code, answer.status and type(answer.error).__name__)
    return Facts(
        status=answer.status,
        codes=tuple(dict.fromkeys(codes[: _MAX_CODES - len(last)] + last)),
        timeout=any(is_timeout(reading.error) for reading in chain),
        network=any(is_of_the_network(cause.error) and not is_timeout(cause.error) for cause in inner),
        retry_after_ms=next((ms for ms in _retry_times(responses, parts) if ms is not None), None),
    )


def _chain(error: BaseException) -> list[_Reading]:
    """The error and its causes, the innermost first."""
    chain = [_Reading(error)]
    for reading in chain:
        outer = reading.error
        held = (outer.__cause__, *outer.args[:2], *_values(outer, _CAUSES))
        causes = [cause for cause in held if isinstance(cause, BaseException)]
        for cause in reversed(causes or _translated(reading, is_outermost=outer is error)):
            if len(chain) < _MAX_ERRORS and all(cause is not known.error for known in chain):
                chain.append(_Reading(cause))
    return chain[::-1]


def _translated(reading: _Reading, is_outermost: bool) -> list[BaseException]:
    """The error that a handler has replaced by this one, without `from`.

    The context of an error can also be an earlier failure, whose handler makes the guarded call or
    a second request. So the handler must be inside the call, and must raise the error itself. An
    error without a status can also come from a function of the handler's module.
    """
    error, context = reading.error, reading.error.__context__
    if context is None or error.__suppress_context__ or not context.__traceback__:
        return []
    handler = context.__traceback__.tb_frame
    frames = [frame for frame, _ in walk_tb(error.__traceback__)][is_outermost:]
    if handler not in frames:
        return []
    is_own = frames[-1] is handler if reading.status else frames[-1].f_globals is handler.f_globals
    return [context] if is_own else []


def _parts(owners: list[Any], names: tuple[str, ...]) -> list[Any]:
    """The owners and the objects in these fields of theirs, at any depth. Near ones come first."""
    parts = owners[:_MAX_PARTS]
    for owner in parts:
        for part in _values(owner, names):
            has_fields = not (isinstance(part, str | bytes | int | BaseException) or callable(part))
            if has_fields and len(parts) < _MAX_PARTS and all(part is not known for known in parts):
                parts.append(part)
    return parts


def _values(owner: object, names: tuple[str, ...]) -> Iterator[Any]:
    for name in names:
        if (value := _field(owner, name)) is not None:
            yield from value[:_MAX_LISTED] if type(value) in (list, tuple) else [value]


def _field(owner: object, name: str) -> Any:
    try:
        if type(owner) is dict:
            return owner.get(name)
        if name in _BODIES:
            return vars(owner).get(name)
        getter: Any = getattr(type(owner), name, None)
        if type(getter) is property and _is_deprecated(getter.fget):
            return None
        value = getattr(owner, name, None)
        return owner.get(name) if value is None and isinstance(owner, Mapping) else value
    except Exception:
        return None


def _is_deprecated(getter: Any) -> bool:
    """Such as `code` in aiohttp. The program must get no warning for a field that we read."""
    return hasattr(getter, "__code__") and "warn" in getter.__code__.co_names


def _status(part: object) -> int:
    numbers = [_field(part, name) for name in _STATUSES]
    status, code = _field(part, "status"), _field(part, "code")
    # A `status` can be an exit code, which ends at 255. A `code` can be any number.
    if isinstance(status, int) and (status >= 300 or _is_of_http(part)):
        numbers.append(status)
    if isinstance(code, HTTPStatus) or (isinstance(code, int) and _is_of_http(part)):
        numbers.append(code)
    return next((int(number) for number in numbers if isinstance(number, int) and 100 <= number < 600), 0)


def _is_of_http(part: object) -> bool:
    has_headers = any(_field(part, name) is not None for name in _HEADERS)
    return has_headers or "http" in type(part).__name__.lower()


def _rpc_code(error: BaseException) -> str:
    """The name of a code of gRPC or Connect. Their libraries have it in an enumeration."""
    for code in _values(error, _RPC_CODES):
        if isinstance(code, Enum) and hasattr(type(code), "DEADLINE_EXCEEDED"):
            return code.name
    with suppress(Exception):
        return grpc_code(error) or ""
    return ""


def _valid_codes(*values: object) -> list[str]:
    texts = (value.value if isinstance(value, Enum) else value for value in values)
    matches = (_CODE.fullmatch(text) for text in texts if isinstance(text, str))
    return list(dict.fromkeys(match[0] for match in matches if match))


def _retry_times(responses: list[Any], parts: list[Any]) -> Iterator[int | None]:
    for response in responses:
        for name in _HEADERS:
            if (headers := _field(response, name)) is not None:
                yield retry_ms_of(headers)
    for part in parts:
        for name, unit in _SECONDS_OF.items():
            if (time := _field(part, name)) is not None:
                yield _milliseconds(time, unit) or None  # 0 is the default of many such fields.


def _milliseconds(time: Any, unit: float) -> int | None:
    with suppress(TypeError, ValueError, OverflowError):
        seconds = time.total_seconds() if isinstance(time, timedelta) else float(time) * unit
        if seconds >= 0:
            return round(min(seconds, MAX_RETRY_SECONDS) * 1000)
    return None


def _text(value: object) -> str:
    if isinstance(value, list) and value:
        value = value[0]
    return value.decode("latin-1") if isinstance(value, bytes) else str(value)

"""What the exceptions of common libraries mean. It knows them by name, and imports none of them.

Their properties and `__str__` are code of others, so these functions can raise any `Exception`.
"""

import errno
import re
import time
from collections.abc import Iterator
from contextlib import suppress
from email.utils import mktime_tz, parsedate_tz
from traceback import walk_stack, walk_tb
from typing import Any, NamedTuple

from .._errors import Rejected
from .reason import READ_CHARACTERS, without_redis_command
from .type_cache import cached_by_type
from .verdict import MAX_TYPE_NAMES, TIMED_OUT, Facts

TIMEOUT = "timeout"
_MAX_CAUSES = 8
_HTTPX = ("httpx", "httpx2", "httpcore", "httpcore2")
_HTTPX_MISTAKES = {"LocalProtocolError", "UnsupportedProtocol", "InvalidURL", "StreamConsumed"}
# The caller's own mistakes, and the refusals by pools, limiters and other breakers, by package.
_MISTAKES = {
    **dict.fromkeys(_HTTPX, _HTTPX_MISTAKES),
    "requests": {
        *("InvalidHeader", "InvalidURL", "InvalidProxyURL", "InvalidSchema", "MissingSchema"),
        *("InvalidJSONError", "URLRequired", "UnrewindableBodyError"),
    },
    "urllib3": {"LocationParseError", "LocationValueError", "URLSchemeUnknown"},
    "aiohttp": {"InvalidURL", "InvalidUrlClientError", "NonHttpUrlClientError"},
    "http": {"InvalidURL"},
    "botocore": {"ParamValidationError"},
    "redis": {"MaxConnectionsError", "DataError"},
    "concurrent": {"CancelledError"},
    "grpc": {"FutureCancelledError"},
    **dict.fromkeys(("pybreaker", "aiobreaker", "circuitbreaker"), frozenset({"CircuitBreakerError"})),
    **dict.fromkeys(("anyio", "trio"), frozenset({"WouldBlock"})),
    "purgatory": {"OpenedState"},
    "ratelimit": {"RateLimitException"},
    "pyrate_limiter": {"BucketFullException", "LimiterDelayException"},
    "psycopg2": {"PoolError"},
    "psycopg_pool": {"TooManyRequests"},
    "asyncio": {"QueueFull"},
    "queue": {"Full"},
}
# A call has waited in vain for a connection of its pool. A silent server causes that, too.
_POOL_TIMEOUTS = {"sqlalchemy": "TimeoutError", "pymongo": "WaitQueueTimeoutError"}
_POOL_TIMEOUTS |= dict.fromkeys(_HTTPX, "PoolTimeout") | {"urllib3": "EmptyPoolError"}
# How http.client and aiohttp refuse a header.
INVALID_HEADER = re.compile("Invalid header (name|value) |Newline or carriage return|Forbidden control char")
# The attributes in which SDKs keep a part of a response.
_OF_A_RESPONSE = re.compile("resp|body|content|header|hdrs|request_id|^_?(data|text|json|error)$")
_TIMEOUT_NAME = re.compile("Timeout|TimeLimitExceeded|TooSlowError|DeadlineExceeded")
_BROKEN_NAME = re.compile("Connection|NetworkError|RemoteProtocolError|IncompleteRead|PayloadError|gaierror")
_BROKEN_OS_NAME = re.compile("Disconnected|ConnectError|SSLError|ProxyError|ChunkedEncodingError|herror")
# asyncio, paramiko, amqp and http.client raise these without an `errno`.
_BROKEN_OS_TEXT = re.compile(
    "Multiple exceptions: |Socket (is )?closed|Server unexpectedly closed|Tunnel connection failed"
)
NETWORK_ERRNOS = (
    *(errno.ENETDOWN, errno.ENETUNREACH, errno.ENETRESET, errno.EHOSTDOWN, errno.EHOSTUNREACH),
    *(errno.ECONNABORTED, errno.ECONNREFUSED, errno.ECONNRESET, errno.ENOTCONN, errno.EPIPE),
    *(errno.EADDRNOTAVAIL, errno.ETIMEDOUT),
)
_SMTP_CLOSES = 421
# The classes of SQLSTATE for connections, resources, shutdowns and system errors.
_FAILED_SQL_CLASSES = ("08", "53", "57", "58")
_MYSQL_DRIVERS = ("pymysql", "mysqldb", "mysql", "asyncmy", "mariadb")
_FAILED_MYSQL_CODES = {
    *(1021, 1037, 1040, 1041, 1114, 1135, 1203, 1226),  # The server lacks a resource.
    *(1045, 1047, 1053, 1129, 1290, 1836, 1969, 3024),  # The server serves nobody, or too late.
    *(*range(1154, 1162), 1152, 1184, 1927, 4031),  # The server has ended the connection.
    *range(2000, 2100),  # The driver has no answer.
}
_FAILED_CODES = ("DEADLINE_EXCEEDED", "UNAVAILABLE", "RESOURCE_EXHAUSTED", "INTERNAL", "UNKNOWN", "DATA_LOSS")
_WRAPPING_PACKAGES = ("requests", "urllib", "urllib3", "aiohttp", "botocore")
_RETRIED_STATUS = re.compile(r"too many (\d{3}) error responses")
_GENERAL_PACKAGES = ("builtins", "abc", "typing", "exceptiongroup")
_MAX_TYPE_BYTES = 128


class _Traits(NamedTuple):
    """What the type of an exception says."""

    # The names of the type and its bases.
    names: frozenset[str]
    # The same names with their modules, in order, without the general types.
    qualified: tuple[str, ...]
    is_timeout: bool
    # The facts of an exception that has only a text.
    facts: Facts


def is_interruption(error: BaseException) -> bool:
    """Whether the call was cancelled or killed. The timeouts of gevent and eventlet are not."""
    if isinstance(error, Exception):
        return False
    return not any(
        kind.__name__ == "Timeout" and package_of(kind) in ("gevent", "eventlet")
        for kind in type(error).__mro__
    )


def is_the_callers(error: BaseException, works: bool) -> bool:
    """Whether the error, or one that it wraps, proves that the dependency has no part in it."""
    return any(
        isinstance(cause, Rejected)
        or is_rejection_by_proxy(*_http_response(cause))
        or (type(cause).__name__ in _MISTAKES.get(package_of(type(cause)), ()) and not _is_answer(error))
        or (_is_pool_timeout(cause) and (works or _had_no_time(cause)))
        or (type(cause) is ValueError and INVALID_HEADER.match(str(cause)))
        or (grpc_code(cause) == "CANCELLED" and _details(cause).startswith(("Locally", "Channel closed")))
        for cause in _causes(error)
    )


def can_be_the_callers(kind: type) -> bool:
    """Whether the type alone can make `is_the_callers` true."""
    return issubclass(kind, Rejected) or package_of(kind) in _MISTAKES | _POOL_TIMEOUTS


def _is_answer(error: BaseException) -> bool:
    """Whether an invalid URL is from a redirect, or requests wraps urllib3's `InvalidHeader`."""
    return sum(_is_a(cause, "InvalidHeader") for cause in _causes(error)) > 1 or any(
        frame.f_code.co_name == "resolve_redirects"  # requests
        or (frame.f_code.co_name == "_send_handling_redirects" and frame.f_locals.get("history"))  # httpx
        for cause in _causes(error)
        for frame, _ in walk_tb(cause.__traceback__)
    )


def _is_pool_timeout(error: BaseException) -> bool:
    of_redis = (package := package_of(type(error))) == "redis" and str(error) == "No connection available."
    return of_redis or _POOL_TIMEOUTS.get(package) == type(error).__name__


def _had_no_time(error: BaseException) -> bool:
    """Whether the pool that has raised the error has a timeout of 0, and so refuses at once."""
    names = next((frame.f_locals for frame, _ in [*walk_tb(error.__traceback__)][-1:]), {})
    pool = names.get("self")
    return 0 in (names.get("timeout"), getattr(pool, "timeout", None), getattr(pool, "_timeout", None))


def is_the_dependencys(error: BaseException) -> bool:
    """Whether the error is or wraps a timeout, a failed status or connection, or an error event."""
    *_, root = causes = list(_causes(error))
    return _is_lost_database(root) or any(
        is_of_the_network(cause)
        or _is_pool_timeout(cause)
        or getattr(cause, "connection_invalidated", False)
        or str(getattr(cause, "sqlstate", ""))[:2] in _FAILED_SQL_CLASSES
        or grpc_code(cause) in _FAILED_CODES
        or is_failure_status(_any_status(cause))
        # SDKs raise an error event with its body and their request, but without a failed status.
        or (getattr(cause, "body", None) and hasattr(cause, "request") and _any_status(cause) < 300)
        for cause in causes
    )


def _is_lost_database(error: BaseException) -> bool:
    """Drivers also raise `OperationalError` for a lock or a violated check, so its code decides."""
    package = package_of(type(error)).lower()
    # SQLite is in the process, and Tortoise derives `DoesNotExist` from this type.
    if not _is_a(error, "OperationalError") or package in ("sqlite3", "tortoise"):
        return False
    code = getattr(error, "errno", None) or next(iter(error.args), None)
    if package in _MYSQL_DRIVERS and isinstance(code, int):
        return code in _FAILED_MYSQL_CODES
    state = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
    return not state or str(state)[:2] in _FAILED_SQL_CLASSES


def is_timeout(error: BaseException) -> bool:
    # In urllib3, a refused connection inherits from a timeout.
    return traits_of(type(error)).is_timeout and not _is_a(error, "NewConnectionError")


def is_of_the_network(error: BaseException) -> bool:
    """Whether it is a timeout, or says that a connection has failed. `OSError` alone does not."""
    traits = traits_of(type(error))
    if traits.is_timeout or traits.facts.network:
        return True
    return isinstance(error, OSError) and (
        (error.errno in NETWORK_ERRNOS and not error.filename)
        or any(map(_BROKEN_OS_NAME.search, traits.names))
        or getattr(error, "smtp_code", None) == _SMTP_CLOSES
        or (type(error) is OSError and bool(_BROKEN_OS_TEXT.match(str(error))))
    )


def is_rejection_by(circuit: str, error: BaseException) -> bool:
    causes = (cause for member in members(error) or [error] for cause in _causes(member))
    return any(isinstance(cause, Rejected) and cause.circuit == circuit for cause in causes)


def members(error: BaseException) -> list[BaseException]:
    """The exceptions in a group, also in its subgroups. Empty for other exceptions."""
    if not _is_a(error, "BaseExceptionGroup"):
        return []
    group: Any = error
    return [leaf for member in group.exceptions for leaf in members(member) or [member]]


def text_of(error: BaseException, facts: Facts) -> str:
    """SDKs copy the body of a response into their messages, and wrappers copy those messages.

    So an error with a status keeps its message only if the network has failed before an answer,
    or if the message is a literal of the program.
    """
    name = type(error).__name__
    for cause in _causes(error):
        if (status := _any_status(cause)) and (_can_have_a_body(cause) or not str(error)):
            # Slack refuses with the status 200. The last code is only the name of a type.
            has_code = status < 300 and len(facts.codes) > 1
            return f"{name}: {facts.codes[0]}" if has_code else f"{name}: HTTP status {status}"
        if getattr(cause, "body", None):  # Such as an error event in a stream.
            return name
    code = grpc_code(error)
    text = f"{code}: {_details(error)}" if code else str(error).lstrip()
    if text.startswith("Command # "):  # The refusal would be cut off after a long command.
        text = without_redis_command(text)
    return f"{name}: {text[:READ_CHARACTERS]}".removesuffix(": ")


def _can_have_a_body(error: BaseException) -> bool:
    _, *wrapped = _causes(error)
    if not any(map(is_of_the_network, wrapped)) and not _has_literal_message(error):
        return True
    parts = (getattr(error, name, None) for name in dir(error) if _OF_A_RESPONSE.search(name))
    return package_of(type(error)) == "urllib3" or any(part is not None for part in parts)


def _has_literal_message(error: BaseException) -> bool:
    text, frames = str(error), (*walk_tb(error.__traceback__), *walk_stack(None))
    return any(text is constant for frame, _ in frames for constant in frame.f_code.co_consts)


def class_of(error: BaseException) -> tuple[str, float | None]:
    """The class of a failure, and the seconds for which the dependency asks to wait."""
    for cause in _causes(error):
        if code := grpc_code(cause):
            return TIMEOUT if code == "DEADLINE_EXCEEDED" else code, None
        # In urllib3, a refused connection inherits from a timeout.
        if _is_a(cause, "NewConnectionError"):
            break
        if traits_of(type(cause)).is_timeout:
            return TIMEOUT, None
        found, headers = _http_response(cause)
        if status := _valid(found):
            return str(status), parse_retry_after(headers)
        # A policy can have a rule for the program's own type, whatever that wraps.
        if package_of(type(cause)) not in _WRAPPING_PACKAGES:
            break
    return type(error).__name__, None


def is_failure_status(status: int) -> bool:
    return status == 429 or status >= 500


def is_rejection_by_proxy(status: object, headers: Any) -> bool:
    """Whether `brama proxy` has answered in place of the dependency."""
    return status == 503 and bool(headers.get("Brama-Rejected") or headers.get("brama-rejected"))


def parse_retry_after(headers: Any) -> float | None:
    """A date counts from the response's own `Date`, so a wrong clock on either side is harmless."""
    wait, sent = (headers.get(name) or headers.get(name.lower()) or "" for name in ("Retry-After", "Date"))
    with suppress(ValueError, OverflowError):
        date, now = parsedate_tz(wait), parsedate_tz(sent)
        return mktime_tz(date) - (mktime_tz(now) if now else time.time()) if date else int(wait)
    return None


def _valid(status: object) -> int:
    return int(status) if isinstance(status, int) and 100 <= status < 600 else 0


def _any_status(error: BaseException) -> int:
    """The HTTP status or 0. It looks in more places than for a class, on which policies rely."""
    own = (_valid(getattr(error, name, None)) for name in ("status_code", "status", "http_status"))
    return _valid(_http_response(error)[0]) or max(own)


def _http_response(error: BaseException) -> tuple[object, Any]:
    response = getattr(error, "response", error)
    if isinstance(response, dict):  # botocore
        metadata = response.get("ResponseMetadata", {})
        return metadata.get("HTTPStatusCode"), metadata.get("HTTPHeaders", {})
    if retried := retried_status(error):
        return retried, {}
    status = getattr(response, "status_code", None) or getattr(response, "status", None)
    return status, getattr(response, "headers", None) or {}


def retried_status(error: BaseException) -> int:
    """The status after which urllib3 has given up its retries, or 0."""
    retried = package_of(type(error)) == "urllib3" and _RETRIED_STATUS.fullmatch(str(error))
    return int(retried[1]) if retried else 0


def _causes(error: BaseException) -> Iterator[BaseException]:
    """The error and those that it wraps. An error that only happened before it is none of them."""
    for _ in range(_MAX_CAUSES):
        yield error
        wrapped = (error.__cause__, getattr(error, "reason", None), *error.args[:2])
        if not (causes := [cause for cause in wrapped if isinstance(cause, BaseException)]):
            return
        error = causes[0]


def grpc_code(error: Any) -> str | None:
    return str(error.code().name) if _is_a(error, "RpcError") and hasattr(error, "details") else None


def _details(error: Any) -> str:
    return error.details() or ""


def _is_a(error: object, name: str) -> bool:
    return name in traits_of(type(error)).names


@cached_by_type
def traits_of(kind: type) -> _Traits:
    names, qualified = frozenset(base.__name__ for base in kind.__mro__), _qualified_names(kind)
    is_timeout = any(map(_TIMEOUT_NAME.search, names))
    facts = TIMED_OUT if is_timeout else Facts(types=qualified, network=any(map(_BROKEN_NAME.search, names)))
    return _Traits(names, qualified, is_timeout, facts)


def _qualified_names(kind: type) -> tuple[str, ...]:
    bases = (base for base in kind.__mro__ if package_of(base) not in _GENERAL_PACKAGES)
    names = (f"{base.__module__}.{base.__qualname__}" for base in bases)
    valid = (name for name in names if name.isprintable() and len(name.encode()) <= _MAX_TYPE_BYTES)
    return tuple(valid)[:MAX_TYPE_NAMES]


def package_of(kind: type) -> str:
    return str(kind.__module__).partition(".")[0]

"""The values of the dimension `error`. Each raises its error as a program or a library would."""

import errno
import socket
import sqlite3
from collections.abc import Callable
from contextlib import closing
from email.message import Message
from typing import NoReturn
from urllib.error import HTTPError, URLError

# It gets the function that prints an effect.
Shape = Callable[[Callable[[str], None]], object]


class Response:
    def __init__(self, status: int, headers: dict[str, str]) -> None:
        self.status_code, self.headers, self.text = status, headers, "no such user"


class StatusError(Exception):
    """Like the errors of httpx and requests."""

    def __init__(self, response: Response, code: str | None) -> None:
        super().__init__(f"the server answers {response.status_code}")
        self.response, self.code = response, code


class OwnStatus(Exception):
    """The program's answer to its own user, like FastAPI's `HTTPException`."""

    def __init__(self, status: int, detail: str) -> None:
        super().__init__(detail)
        self.status_code, self.detail = status, detail


class DatabaseError(Exception):
    """Like the errors of asyncpg."""

    def __init__(self, sqlstate: str, severity: str) -> None:
        super().__init__("the statement has failed")
        self.sqlstate, self.severity = sqlstate, severity


class ServiceError(Exception):
    pass


class Group(Exception):
    """Has the members of an `ExceptionGroup`, but is none."""

    def __init__(self, *members: Exception) -> None:
        super().__init__("several errors")
        self.exceptions = members


def _raise(error: Exception) -> NoReturn:
    raise error


def _status(status: int, code: str | None = None, retry_after: str = "") -> StatusError:
    return StatusError(Response(status, {"Retry-After": retry_after} if retry_after else {}), code)


def _request(status: int) -> NoReturn:
    raise _status(status)


def _query(sqlstate: str, severity: str = "ERROR") -> NoReturn:
    raise DatabaseError(sqlstate, severity)


def _refused() -> OSError:
    return ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")


def _duplicate_key() -> None:
    with closing(sqlite3.connect(":memory:")) as database:
        database.executescript("CREATE TABLE users (name UNIQUE); INSERT INTO users VALUES (1), (1)")


def _wrap(cause: Exception, wrapper: Exception) -> NoReturn:
    raise wrapper from cause


def _translate(replace: Callable[[Response], Exception]) -> None:
    """The handler of a 404 raises another error, without `from`."""
    try:
        _request(404)
    except StatusError as error:
        raise replace(error.response)  # noqa: B904


def _handle(handler: Callable[[Response], object]) -> None:
    """The handler of a 404 calls a function that raises."""
    try:
        _request(404)
    except StatusError as error:
        handler(error.response)


def _fail(status: int, text: str) -> NoReturn:
    raise ServiceError(f"{status}: {text}")


def _translate_in_helper() -> None:
    try:
        _request(404)
    except StatusError as error:
        _fail(error.response.status_code, error.response.text)


def _ask_mirror() -> None:
    """The handler of a 404 makes a second request, and raises an error for its answer."""
    try:
        _request(404)
    except StatusError:
        answer = Response(500, {})
        raise OwnStatus(answer.status_code, "the mirror has failed")  # noqa: B904


def _returned_response(effect: Callable[[str], None]) -> object:
    # A client examines a type only once, so each call has its own.
    class LazyResponse:
        @property
        def status_code(self) -> int:
            effect("status")
            return 503

        @property
        def headers(self) -> dict[str, str]:
            effect("headers")
            return {}

    return LazyResponse()


SHAPES: dict[str, Shape] = {
    "plain": lambda _: _raise(ServiceError("failed")),
    "status-404": lambda _: _raise(HTTPError("http://127.0.0.1/", 404, "Not Found", Message(), None)),
    "status-429": lambda _: _raise(_status(429, retry_after="30")),
    "status-503": lambda _: _request(503),
    "status-with-code": lambda _: _raise(_status(402, "card_declined")),
    "translated": lambda _: _translate(lambda _: ServiceError("unknown user")),
    "translated-status": lambda _: _translate(lambda _: OwnStatus(401, "Invalid credentials")),
    "translated-with-text": lambda _: _translate(lambda response: OwnStatus(502, response.text)),
    "translated-in-helper": lambda _: _translate_in_helper(),
    "second-request": lambda _: _handle(lambda _: _request(500)),
    "second-response": lambda _: _ask_mirror(),
    "second-query": lambda _: _handle(lambda _: _query("53300")),
    "wrapped-404": lambda _: _wrap(_status(404), OwnStatus(502, "Bad Gateway")),
    "wrapped-503": lambda _: _wrap(_status(503), OwnStatus(404, "Not Found")),
    "group-of-404": lambda _: _raise(Group(_status(404), _status(404))),
    "group-with-failure": lambda _: _raise(Group(_status(404), _refused())),
    "sqlstate-constraint": lambda _: _query("23505"),
    "sqlstate-fatal": lambda _: _query("22023", "FATAL"),
    "sqlite-constraint": lambda _: _duplicate_key(),
    "timeout": lambda _: _wrap(TimeoutError("timed out"), ServiceError("failed")),
    "refused": lambda _: _raise(URLError(_refused())),
    "unknown-host": lambda _: _raise(socket.gaierror(socket.EAI_NONAME, "Name or service not known")),
    "returned-response": _returned_response,
}

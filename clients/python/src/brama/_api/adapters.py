"""What the adapters for HTTP libraries share."""

from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from .._outcome.facts import retry_ms_of
from .._outcome.failure import is_failure_status, parse_retry_after
from .._outcome.verdict import Facts, describe
from .attempt import Attempt


def classify_headers(
    attempt: Attempt, request: Any, response: Any, is_failure: Callable[[int], bool]
) -> None:
    """Ends the call if the status decides about it."""
    status = response.status_code
    headers: Mapping[str, str] = response.headers
    challenged = status == 401 and headers.get("WWW-Authenticate", "").lower().startswith("digest")
    if challenged and "Authorization" not in request.headers:
        attempt.end("ignored")  # As a success, it would separate the failures of the real requests.
    elif is_failure(status):
        _fail(attempt, status, headers, parse_retry_after(headers))
    elif status == 403 and is_failure is is_failure_status and _is_throttled(attempt, headers):
        _fail(attempt, status, headers, None)


def _is_throttled(attempt: Attempt, headers: Mapping[str, str]) -> bool:
    """Only an adaptive circuit can tell such a 403 from an outage."""
    return attempt.gate.state.report.load and "Retry-After" in headers and retry_ms_of(headers) is not None


def _fail(attempt: Attempt, status: int, headers: Mapping[str, str], retry_after: float | None) -> None:
    failure = describe(f"HTTP status {status}", str(status), retry_after)
    if 100 <= status < 600:
        failure.facts = Facts(status, retry_after_ms=retry_ms_of(headers))
    attempt.end("failures", failure)


class Upload:
    """The body of a request. If the caller's own source of it fails, the call is ignored."""

    def __init__(self, attempt: Attempt, source: Any) -> None:
        self._attempt, self._source = attempt, source

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._source, name)
        return self._read if name == "read" else attribute

    def __iter__(self) -> Iterator[Any]:
        with self._reading():
            yield from self._source

    async def __aiter__(self) -> AsyncIterator[Any]:
        with self._reading():
            async for chunk in self._source:
                yield chunk

    def _read(self, *size: int) -> Any:
        with self._reading():
            chunk = self._source.read(*size)
        return chunk.encode() if isinstance(chunk, str) else chunk

    @contextmanager
    def _reading(self) -> Iterator[None]:
        try:
            yield
        except Exception:
            self._attempt.end("ignored")
            raise

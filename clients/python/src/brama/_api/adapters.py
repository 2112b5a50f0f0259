"""What the adapters for HTTP libraries share."""

from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from .._outcome.results import Head
from .attempt import Attempt
from .responses import judge


def classify_headers(
    attempt: Attempt, request: Any, response: Any, is_failure: Callable[[int], bool]
) -> None:
    """Ends the call if the status decides about it."""
    status = response.status_code
    headers: Mapping[str, str] = response.headers
    challenged = status == 401 and headers.get("WWW-Authenticate", "").lower().startswith("digest")
    if challenged and "Authorization" not in request.headers:
        attempt.end("ignored")  # As a success, it would separate the failures of the real requests.
    else:
        judge(attempt, Head(status, headers), is_failure)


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

"""The transports for httpx and httpx2. The type of a request says which library has sent it."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache, partial
from importlib import import_module
from typing import Any

from ._api.adapters import Upload, classify_headers
from ._api.attempt import Attempt
from ._api.observed import observe
from ._api.redirects import admit_after_redirect, note_redirect
from ._api.streams import Stream
from ._circuit import Circuit
from ._errors import Rejected, convert_rejection

Circuits = Circuit | Callable[[Any], Circuit]


class Guard:
    """Guards the requests of one inner transport. Without one, it uses the library's default."""

    def __init__(self, circuit: Circuits, transport: Any, is_failure: Callable[[int], bool]) -> None:
        self._circuit, self._is_failure = circuit, is_failure
        self._given = transport
        self._defaults: dict[type, Any] = {}

    def transports(self) -> list[Any]:
        return [self._given] if self._given else list(self._defaults.values())

    def send(self, request: Any) -> Any:
        transport, attempt = self._transport(_library(request).HTTPTransport), self._begin(request)
        with _rejections_as_transport_errors(request):
            if not (admit_after_redirect(attempt, request.url) or attempt.admit_at_once()):
                attempt.wait()
            with _own_upload(attempt, request):
                stream = Stream(attempt)
                return stream.read(
                    lambda: transport.handle_request(request), partial(self._follow, stream, request)
                )

    async def send_async(self, request: Any) -> Any:
        transport, attempt = self._transport(_library(request).AsyncHTTPTransport), self._begin(request)
        attempt.join_task()
        with _rejections_as_transport_errors(request):
            if not (admit_after_redirect(attempt, request.url) or attempt.admit_at_once()):
                await attempt.wait_async()
            with _own_upload(attempt, request):
                stream = Stream(attempt)
                return await stream.read_async(
                    lambda: transport.handle_async_request(request), partial(self._follow, stream, request)
                )

    def _transport(self, default: type) -> Any:
        return self._given or self._defaults.get(default) or self._defaults.setdefault(default, default())

    def _begin(self, request: Any) -> Attempt:
        return Attempt(self._circuit if isinstance(self._circuit, Circuit) else self._circuit(request))

    def _follow(self, stream: Stream, request: Any, response: Any) -> None:
        attempt = stream.attempt
        classify_headers(attempt, request, response, self._is_failure)
        note_redirect(attempt, request.url, response)
        has_body = not (attempt.ended or response.is_closed or response.status_code == 101)
        if has_body and observe(stream, response.stream):
            with suppress(KeyError, ValueError):
                stream.length = int(response.headers["Content-Length"])
            stream.hand_over()
        else:
            attempt.succeed()


def wrap_transports(client: Any, wrap: Callable[[Any], object]) -> None:
    """httpx has no public way to reach its own transports, such as those of proxies."""
    client._transport = wrap(client._transport)
    client._mounts = {pattern: mounted and wrap(mounted) for pattern, mounted in client._mounts.items()}


def _library(request: object) -> Any:
    packages = (kind.__module__.partition(".")[0] for kind in type(request).__mro__)
    return sys.modules["httpx2" if "httpx2" in packages else "httpx"]


@cache
def _stream_type(*bases: type) -> type:
    """Both libraries assert that a stream inherits from their own class."""
    return type(bases[0].__name__, bases, {})


@contextmanager
def _own_upload(attempt: Attempt, request: Any) -> Iterator[None]:
    library, stream = _library(request), request.stream
    if isinstance(stream, library.ByteStream):
        yield
        return
    bases = [base for base in (library.SyncByteStream, library.AsyncByteStream) if isinstance(stream, base)]
    upload = request.stream = _stream_type(Upload, *bases)(attempt, stream)
    try:
        yield
    finally:
        if request.stream is upload:
            request.stream = stream


@contextmanager
def _rejections_as_transport_errors(request: Any) -> Iterator[None]:
    try:
        yield
    except Rejected as rejected:
        adapter = import_module(f"brama.{_library(request).__name__}")
        raise convert_rejection(rejected, adapter.RequestRejected) from None

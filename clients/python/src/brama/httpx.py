"""Guards the requests of an `httpx.Client` or `httpx.AsyncClient`."""

from collections.abc import Callable

import httpx

from ._circuit import Call, Circuit
from ._errors import Rejected
from ._failure import is_failure_status, parse_retry_after

Circuits = Circuit | Callable[[httpx.Request], Circuit]


class RequestRejected(Rejected, httpx.TransportError):
    """A rejection that handlers of `httpx.TransportError` catch, too."""

    _request = None


class Transport(httpx.BaseTransport):
    """Sends requests through `transport` if the circuit admits them. Else raises `RequestRejected`.

    `circuit` can be a function of the request. Exceptions are failures, and so are the statuses for
    which `is_failure` holds: 429, and 500 and above. Such responses are still returned. The call
    ends with the headers of the response.
    """

    def __init__(
        self,
        circuit: Circuits,
        transport: httpx.BaseTransport | None = None,
        *,
        is_failure: Callable[[int], bool] = is_failure_status,
    ) -> None:
        self._circuit, self._is_failure = circuit, is_failure
        self._transport = transport or httpx.HTTPTransport()

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        try:
            with _guard(self._circuit, request) as call:
                return _judge(call, self._transport.handle_request(request), self._is_failure)
        except Rejected as rejected:
            raise RequestRejected(*rejected.args) from None

    def close(self) -> None:
        self._transport.close()


class AsyncTransport(httpx.AsyncBaseTransport):
    """`Transport` for asyncio."""

    def __init__(
        self,
        circuit: Circuits,
        transport: httpx.AsyncBaseTransport | None = None,
        *,
        is_failure: Callable[[int], bool] = is_failure_status,
    ) -> None:
        self._circuit, self._is_failure = circuit, is_failure
        self._transport = transport or httpx.AsyncHTTPTransport()

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        try:
            async with _guard(self._circuit, request) as call:
                return _judge(call, await self._transport.handle_async_request(request), self._is_failure)
        except Rejected as rejected:
            raise RequestRejected(*rejected.args) from None

    async def aclose(self) -> None:
        await self._transport.aclose()


def _guard(circuit: Circuits, request: httpx.Request) -> Call:
    return (circuit if isinstance(circuit, Circuit) else circuit(request)).guard()


def _judge(call: Call, response: httpx.Response, is_failure: Callable[[int], bool]) -> httpx.Response:
    if is_failure(status := response.status_code):
        retry_after = parse_retry_after(response.headers.get("Retry-After"))
        call.fail(f"HTTP status {status}", error_class=str(status), retry_after=retry_after)
    return response

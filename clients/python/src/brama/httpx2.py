"""Guards the requests of an `httpx2.Client` or `httpx2.AsyncClient`."""

from collections.abc import Callable

import httpx2

from ._circuit import Circuit
from ._errors import Rejected
from ._httpx import Guard, wrap_transports
from ._outcome.failure import is_failure_status

Circuits = Circuit | Callable[[httpx2.Request], Circuit]


class RequestRejected(Rejected, httpx2.TransportError):
    """A rejection that handlers of `httpx2.TransportError` catch, too."""

    _request = None


def guard[HttpClient: httpx2.Client | httpx2.AsyncClient](
    client: HttpClient, circuit: Circuits, *, is_failure: Callable[[int], bool] = is_failure_status
) -> HttpClient:
    """Puts a `Transport` around all transports of `client`, also of its proxies, and returns it."""
    kind = AsyncTransport if isinstance(client, httpx2.AsyncClient) else Transport
    wrap_transports(client, lambda transport: kind(circuit, transport, is_failure=is_failure))
    return client


class Transport(httpx2.BaseTransport):
    """The same as `brama.httpx.Transport`, for httpx2."""

    def __init__(
        self,
        circuit: Circuits,
        transport: httpx2.BaseTransport | None = None,
        *,
        is_failure: Callable[[int], bool] = is_failure_status,
    ) -> None:
        self._guard = Guard(circuit, transport, is_failure)

    def handle_request(self, request: httpx2.Request) -> httpx2.Response:
        response: httpx2.Response = self._guard.send(request)
        return response

    def close(self) -> None:
        for transport in self._guard.transports():
            transport.close()


class AsyncTransport(httpx2.AsyncBaseTransport):
    """`Transport` for asyncio and trio."""

    def __init__(
        self,
        circuit: Circuits,
        transport: httpx2.AsyncBaseTransport | None = None,
        *,
        is_failure: Callable[[int], bool] = is_failure_status,
    ) -> None:
        self._guard = Guard(circuit, transport, is_failure)

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        response: httpx2.Response = await self._guard.send_async(request)
        return response

    async def aclose(self) -> None:
        for transport in self._guard.transports():
            await transport.aclose()

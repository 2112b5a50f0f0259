"""requests and httpx against a server whose paths are statuses."""

import asyncio
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer

import httpx
import pytest
import requests

import brama.httpx
import brama.requests
from brama import Circuit, Client, Policy, Rejected


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path != "/hang-up":
            self.send_response(int(self.path[1:]))
            if self.path == "/429":
                self.send_header("Retry-After", "300")
            self.end_headers()


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def with_requests(circuit: Circuit, url: str) -> int:
    with requests.Session() as session:
        session.trust_env = False
        session.mount("http://", brama.requests.Adapter(circuit))
        return session.get(url).status_code


def with_httpx(circuit: Circuit, url: str) -> int:
    with httpx.Client(transport=brama.httpx.Transport(lambda _: circuit), timeout=60) as client:
        return client.get(url).status_code


def with_async_httpx(circuit: Circuit, url: str) -> int:
    async def get() -> int:
        async with httpx.AsyncClient(transport=brama.httpx.AsyncTransport(circuit), timeout=60) as client:
            return (await client.get(url)).status_code

    return asyncio.run(get())


@pytest.mark.parametrize("get", [with_requests, with_httpx, with_async_httpx])
def test_responses_decide(client: Client, url: str, get: Callable[[Circuit, str], int]) -> None:
    errors = requests.ConnectionError, httpx.TransportError
    circuit = client.circuit(get.__name__, Policy(honor_retry_after=True))
    with pytest.raises(errors):
        get(circuit, f"{url}/hang-up")
    for code in (200, 404, 503, 429):
        assert get(circuit, f"{url}/{code}") == code
    status = circuit.status()
    assert (status.successes, status.failures, status.data["last_classes"]["429"]) == (2, 3, 1)
    with pytest.raises(Rejected, match="rejected the call") as caught:
        get(circuit, f"{url}/200")
    assert 200 < (caught.value.retry_after or 0) <= 300
    assert isinstance(caught.value, errors)

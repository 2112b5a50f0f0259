"""A call ends with the body of its response, also if the caller reads that later."""

import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple
from urllib.request import urlopen

import httpx
import httpx2
import pytest
import requests
from clocks import Clock
from test_adapters import session_of

import brama.httpx
import brama.httpx2
from brama import Circuit, Client
from conformance.expect import until
from support import half_open, totals

ANSWERS = {
    "whole": b"Content-Length: 5\r\n\r\nhello",
    "chunked": b"Transfer-Encoding: chunked\r\n\r\n2\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n",
    "until-close": b"\r\nhello",
    "cut": b"Content-Length: 9\r\n\r\nhello",
    "cut-chunked": b"Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n",
    "hang": b"Content-Length: 9\r\n\r\n",
    "hang-later": b"Content-Length: 9\r\n\r\nhello",
}


class Bodies(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.wfile.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\n" + ANSWERS[self.path[1:]])
        if "hang" in self.path:
            with suppress(OSError):
                self.rfile.read()  # Until the caller leaves.


@pytest.fixture(scope="module")
def server() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Bodies) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


class Opened(NamedTuple):
    response: Any
    read_all: Callable[[], bytes]
    read_some: Callable[[], bytes]


# Takes the circuit, the URL and the library's timeout for a read.
Open = Callable[[Circuit, str, float], Opened]


@pytest.fixture(params=["urlopen", "returned requests", "returned httpx", "requests", "httpx", "httpx2"])
def open_body(request: pytest.FixtureRequest, owner: ExitStack) -> Open:
    library, is_returned = request.param.split()[-1], "returned" in request.param

    def open_(circuit: Circuit, url: str, timeout: float) -> Opened:
        response: Any
        if library == "urlopen":
            response = owner.enter_context(circuit.call(urlopen, url, timeout=60))
            response.fp.raw._sock.settimeout(timeout)
            return Opened(response, response.read, response.read1)
        if library == "requests":
            get = (
                circuit(requests.get)
                if is_returned
                else owner.enter_context(session_of(library, circuit)).get
            )
            response = owner.enter_context(get(url, stream=True, timeout=60))
            response.raw._fp.fp.raw._sock.settimeout(timeout)
            return Opened(response, lambda: response.content, response.iter_content(1).__next__)
        http: Any = owner.enter_context(
            (httpx if library == "httpx" else httpx2).Client(verify=False, timeout=60)
        )
        if not is_returned:
            getattr(brama, library).guard(http, circuit)
        message = http.build_request("GET", url)
        response = (circuit(http.send) if is_returned else http.send)(message, stream=True)
        owner.callback(response.close)
        message.extensions["timeout"]["read"] = timeout
        return Opened(response, response.read, response.iter_raw().__next__)

    return open_


def standing(client: Client, **limits: Any) -> tuple[Circuit, Clock]:
    """A circuit whose time stands still, so that a busy machine makes no body an unread one."""
    circuit = client.circuit("files", **limits)
    return circuit, Clock(circuit)


@pytest.mark.parametrize("path", ["whole", "chunked", "until-close"])
def test_a_good_body_counts_once(brama_client: Client, server: str, open_body: Open, path: str) -> None:
    circuit, clock = standing(brama_client, timeout=0.5, stream_timeout=0.5)
    opened = open_body(circuit, f"{server}/{path}", 60)
    clock.advance(0.9)
    assert totals(circuit) == (0, 0, 0, 0)
    assert (opened.read_all(), totals(circuit)) == (b"hello", (1, 0, 0, 0))


@pytest.mark.parametrize("path", ["cut", "cut-chunked", "hang", "hang-later"])
def test_a_bad_body_is_a_failure(brama_client: Client, server: str, open_body: Open, path: str) -> None:
    circuit, _ = standing(brama_client)
    opened = open_body(circuit, f"{server}/{path}", 0.05 if "hang" in path else 60)
    with pytest.raises(Exception, match=r"(?i)timed out|incomplete|complete message|prematurely"):
        opened.read_all()
    assert totals(circuit) == (0, 1, 0, 0)


def test_a_reader_can_leave(brama_client: Client, server: str, open_body: Open) -> None:
    circuit, _ = standing(brama_client)
    opened = open_body(circuit, f"{server}/hang-later", 60)
    assert opened.read_some().startswith(b"h")
    opened.response.close()
    assert totals(circuit) == (1, 0, 0, 0)


@pytest.mark.parametrize("reads", [False, True])
def test_a_probe_that_is_never_closed_still_succeeds(
    brama_client: Client, server: str, open_body: Open, reads: bool
) -> None:
    circuit, clock = standing(brama_client)
    circuit.open(expiry=1)
    clock.advance(1)
    opened = open_body(circuit, f"{server}/hang-later", 60)
    if reads:
        opened.read_some()
    assert circuit.state == "half_open"
    clock.advance(3)
    assert (circuit.state, totals(circuit)) == ("closed", (1, 0, 0, 0))
    opened.response.close()
    assert totals(circuit) == (1, 0, 0, 0)


def test_an_unread_response_closes_the_circuit_of_a_cluster(client: Client, server: str) -> None:
    circuit = half_open(client.circuit("unread probe"))
    with circuit.call(urlopen, f"{server}/hang"):
        until(lambda: circuit.status().state, "closed")
    assert totals(circuit) == (1, 0, 0, 0)


def test_nested_guards_both_see_the_body(brama_client: Client, server: str) -> None:
    inner, outer = brama_client.circuit("inner"), standing(brama_client)[0]
    http = brama.httpx.guard(brama.httpx.guard(httpx.Client(verify=False, timeout=60), inner), outer)
    with http, pytest.raises(httpx.RemoteProtocolError):
        http.get(f"{server}/cut")
    assert totals(inner) == totals(outer) == (0, 1, 0, 0)

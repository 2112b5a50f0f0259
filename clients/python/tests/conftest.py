import os
import threading
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import freezegun
import pytest

from brama import Client
from conformance.cluster import Cluster
from conformance.proxy import Proxy

# It reads all attributes of each module, which makes these import all their parts.
freezegun.configure(extend_ignore_list=["openai", "pydantic"])


@pytest.fixture(autouse=True)
def _no_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("BRAMA_") and name != "BRAMA_BIN"]:
        monkeypatch.delenv(name)
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)


@pytest.fixture(scope="session")
def cluster() -> Iterator[Cluster]:
    with ExitStack() as owner:
        yield Cluster(owner, nodes=1, secure=True)


@pytest.fixture
def owner() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def proxy(owner: ExitStack, cluster: Cluster) -> Proxy:
    return Proxy(owner, cluster.ports)


@pytest.fixture
def client(cluster: Cluster, proxy: Proxy, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    for name, value in (cluster.environment | {"BRAMA_TIMEOUT": "40s 500ms"}).items():
        monkeypatch.setenv(name, value)
    with Client(proxy.endpoints, acquire_timeout=40, unreachable_after=60) as client:
        yield client


class Dependency(BaseHTTPRequestHandler):
    """A path is a status, or another way to answer."""

    def do_GET(self) -> None:
        path = self.path.rpartition("/")[2]
        if path == "digest":
            path = "503" if "Authorization" in self.headers else "401"
        if path == "hang-up":
            return
        self.send_response_only({"no-body": 200, "late-clock": 503, "proxy": 503}.get(path) or int(path))
        self.send_header("Content-Length", "9" if path == "no-body" else "0")
        if path == "302":
            self.send_header("Location", self.path.rpartition("/")[0])
        if path == "proxy":
            self.send_header("Brama-Rejected", "open")
        if path == "429":
            self.send_header("Retry-After", "300")
        if path == "late-clock":
            self.send_header("Date", "Mon, 01 Jan 2001 00:00:00 GMT")
            self.send_header("Retry-After", "Mon, 01 Jan 2001 00:05:00 GMT")
        if path == "401":
            self.send_header("WWW-Authenticate", 'Digest realm="bank", nonce="1", qop="auth"')
        self.end_headers()
        if path == "no-body":
            self.do_POST()

    def do_POST(self) -> None:
        with suppress(OSError):
            self.rfile.read()  # Until the caller leaves.


@pytest.fixture(scope="session")
def url() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Dependency) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()

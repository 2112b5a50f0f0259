"""Requests through `brama proxy`, which counts as the command."""

import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from .api import HOST, Http
from .circuits import name
from .meter import Meter, Size
from .process import RowError, Use, pauses, peak_mib, processor_seconds, server

SMALL, LARGE = 1 << 10, 16 << 20
ROUTES = 50
# As `writes.fill` leaves them, the first of these circuits is closed, and the second is open.
CLOSED, OPEN = 1, 20


class _Upstream(BaseHTTPRequestHandler):
    """Sends as many bytes as the path's end says, and answers an upload with its length."""

    protocol_version = "HTTP/1.1"
    # One packet for a small response.
    wbufsize = 1 << 16

    def do_GET(self) -> None:
        self._answer(bytes(int(self.path.rpartition("/")[2])))

    def do_POST(self) -> None:
        self._answer(b"%d" % len(self.rfile.read(int(self.headers["Content-Length"]))))

    def log_message(self, format: str, *arguments: object) -> None:
        """It has no log."""

    def _answer(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@contextmanager
def _upstream(port: int) -> Iterator[None]:
    with ThreadingHTTPServer((HOST, port), _Upstream) as upstream:
        threading.Thread(target=upstream.serve_forever, args=[0.05]).start()
        try:
            yield
        finally:
            upstream.shutdown()


def _config(port: int, upstream: int) -> str:
    dependency = 'scope = "{scope}"\nname = "{identifier}"\n'.format(**name(CLOSED))
    route = '[[dependency.route]]\nprefix = "/{}"\nname = "{identifier}"\n'
    return (
        f'[[dependency]]\n{dependency}listen = "{HOST}:{port}"\n'
        f'upstream = "http://{HOST}:{upstream}"\ntimeout = "60s"\n'
    ) + "".join(route.format(i, **name(i)) for i in range(2, ROUTES + 2))


def requests(meter: Meter, n: int) -> None:
    cluster = meter.cluster
    port, upstream, config = next(cluster.ports), next(cluster.ports), cluster.folder / "proxy.toml"
    config.write_text(_config(port, upstream))
    started = server(["proxy", "--config", str(config)], cluster.environment, cluster.folder / "proxy.log")
    with _upstream(upstream), started as proxy, closing(Http(port)) as http:

        def rejected() -> int:
            with http.open(f"/{OPEN}/0", status=503) as response:
                return int(b"brama_rejected" in response.read())

        def read(row: str, request: Callable[[], int], size: Size, calls: int) -> None:
            def work() -> int:
                # From the start of the attempt, so that the proxy's work between requests counts.
                if not meter.command.mib:
                    meter.command = Use(0, peak_mib(proxy.pid))
                    began[0] = processor_seconds(proxy.pid)
                found = request()
                meter.command = Use(processor_seconds(proxy.pid) - began[0], peak_mib(proxy.pid))
                return found

            began = [0.0]
            meter.read(f"proxy: {row}", work, size, calls)

        for _ in pauses("view in the proxy"):
            if proxy.poll() is not None:
                raise RowError(f"the proxy has ended: {(cluster.folder / 'proxy.log').read_text()}")
            with suppress(OSError, RowError):
                rejected()
                break
            http.close()
        read("a response of 1 KiB", lambda: len(http.open(f"/files/{SMALL}").read()), SMALL, 300)
        read(f"the same, by one of {ROUTES} routes", lambda: len(http.open(f"/2/{SMALL}").read()), SMALL, 300)
        read("a response of 16 MiB", lambda: len(http.open(f"/files/{LARGE}").read()), LARGE, 1)
        read("an upload of 16 MiB", lambda: int(http.open("/files", bytes(LARGE)).read()), LARGE, 1)
        read("a rejection", rejected, 1, 300)

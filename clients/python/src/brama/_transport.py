"""HTTP with the nodes: requests, streams of events, and the choice of the next node."""

import json
import selectors
import socket
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException, HTTPResponse
from random import SystemRandom
from time import monotonic
from typing import Any

from ._errors import ClusterError
from ._settings import Endpoint, Settings

Json = dict[str, Any]
_MAX_IDLE_SECONDS = 30
_MAX_MESSAGE_BYTES = 16 << 20
jitter = SystemRandom()


def encode(value: object) -> bytes:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode(errors="replace")


def _decode(data: bytes) -> Json:
    value = json.loads(data, object_pairs_hook=lambda pairs: {k: v for k, v in pairs if v is not None})
    if not isinstance(value, dict):
        raise ValueError("the response is no JSON object")
    return value


class Connection:
    """The connection of one thread. Other threads may only `interrupt` it."""

    def __init__(self, settings: Settings, node: Endpoint, stopped: threading.Event) -> None:
        self.node = node
        self.failures = 0
        self._settings, self._stopped = settings, stopped
        self._http: HTTPConnection | None = None
        self._socket: socket.socket | None = None
        self._used = 0.0
        self._token = ""

    def use(self, node: Endpoint) -> None:
        if node != self.node:
            self.close()
            self.node = node

    def fail_over(self, error: ClusterError, stay: bool = False) -> None:
        """Chooses the next node, and pauses after each round. With `stay`, its node is a round."""
        nodes = [self.node] if stay else self._settings.endpoints
        self.use(nodes[(nodes.index(self.node) + 1) % len(nodes)])
        self.failures += 1
        rounds, rest = divmod(self.failures, len(nodes))
        if error.status in (401, 403, 404, 501) and not self._reload_token():
            self._stopped.wait(1)
        elif rest == 0:
            self._stopped.wait(min(0.5, 0.01 * 2 ** min(rounds, 6)) * jitter.uniform(0.5, 1))

    def request(self, path: str, body: Json | None, timeout: float) -> Json:
        """Makes one attempt: a POST, or without a body a GET."""
        with self._exchange(path, body, timeout) as response:
            answer = _decode(response.read(_MAX_MESSAGE_BYTES))
        self._used = monotonic()
        return answer

    @contextmanager
    def stream(self, path: str, body: Json | None, timeout: float) -> Iterator[Iterator[tuple[str, Json]]]:
        """Gives the ids and data of server-sent events. Their end is a `ClusterError`."""
        with closing(self), self._exchange(path, body, timeout) as response:
            yield self._events(response)

    def allow_silence(self, seconds: float) -> None:
        if self._socket:
            self._socket.settimeout(seconds)

    def interrupt(self) -> None:
        if sock := self._socket:
            # SSLSocket.shutdown would take the TLS state from the thread that reads.
            with suppress(OSError):
                socket.socket.shutdown(sock, socket.SHUT_RDWR)

    def close(self) -> None:
        self.interrupt()  # A forked child can have a copy of the socket.
        if self._http:
            self._http.close()
        self._http = self._socket = None

    def _reload_token(self) -> bool:
        previous = self._token
        with suppress(ValueError):  # The file is missing or empty while somebody replaces it.
            self._token = self._settings.read_token() or previous
        return self._token != previous

    def _connect(self, timeout: float) -> HTTPConnection:
        if self._http and self._http.sock and monotonic() < self._used + _MAX_IDLE_SECONDS:
            with selectors.DefaultSelector() as selector:
                selector.register(self._http.sock, selectors.EVENT_READ)
                if not selector.select(0):  # An idle connection is readable after its end.
                    self.allow_silence(timeout)
                    return self._http
        self.close()
        self._reload_token()
        http = self._http = HTTPConnection(self.node.host, self.node.port, timeout)
        http.connect()
        if self.node.tls:
            http.sock = self._settings.read_tls().wrap_socket(http.sock, server_hostname=self.node.host)
        self._socket = http.sock
        return http

    @contextmanager
    def _exchange(self, path: str, body: Json | None, timeout: float) -> Iterator[HTTPResponse]:
        reason = "NOT_CONNECTED"
        try:
            http = self._connect(timeout)
            reason = "OUTCOME_UNKNOWN"
            headers = {"Content-Type": "application/json"}
            if self._token:
                headers["Authorization"] = f"Bearer {self._token}"
            http.request("POST" if body else "GET", path, encode(body) if body else None, headers)
            with http.getresponse() as response:
                if response.status != 200:
                    raise self._problem(response.read(_MAX_MESSAGE_BYTES), response.status)
                yield response
        except (OSError, HTTPException, ValueError) as error:
            self.close()
            raise ClusterError(f"{self.node}: {error}", reason) from error

    def _events(self, response: HTTPResponse) -> Iterator[tuple[str, Json]]:
        fields: dict[bytes, bytes] = {}
        while line := response.readline(_MAX_MESSAGE_BYTES):
            name, _, value = line.partition(b":")
            if name in (b"id", b"event", b"data"):
                fields[name] = value.strip()
            elif line.isspace() and b"data" in fields:
                if fields.get(b"event") == b"problem":
                    raise self._problem(fields[b"data"], 0)
                yield fields.get(b"id", b"").decode(), _decode(fields[b"data"])
                fields = {}
        raise ClusterError(f"{self.node}: the stream has ended")

    def _problem(self, data: bytes, status: int) -> ClusterError:
        problem: Json = {"detail": f"HTTP status {status}", "reason": "", "status": status}
        with suppress(ValueError):  # The errors of proxies are no JSON.
            problem |= _decode(data)
        message = f"{self.node}: {problem['detail']}"
        return ClusterError(message, str(problem["reason"]), status or int(problem["status"]))

"""HTTP with one node at a time: requests and streams of events."""

import os
import selectors
import socket
import threading
from collections.abc import Generator, Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException, HTTPResponse
from math import inf

from .._base.clock import real_time
from .._base.jitter import jitter
from .._base.wire import Json, decode, encode
from .._errors import ClusterError
from .._settings import Settings
from . import Redirected
from .http import Response
from .nodes import Node, Nodes
from .tls import read_tls

_MAX_IDLE_SECONDS = 30
_MAX_MESSAGE_BYTES = 16 << 20
# The ids and the data of server-sent events.
Messages = Generator[tuple[str, Json]]


class Connection:
    """The connection of one thread. Other threads may `stop`, `redirect` and `end_pause`."""

    def __init__(self, settings: Settings, nodes: Nodes, node: Node) -> None:
        self.node = node
        self.failures = 0
        self.stopped = False
        # Since when a Sync or a Watch waits for its node. Infinite while the client itself works.
        self.silent_since: float | None = None
        self._successor: Node | None = None
        self._redirected = False
        self._settings, self._nodes = settings, nodes
        self._woken = threading.Event()
        self._http: HTTPConnection | None = None
        self._socket: socket.socket | None = None
        self._used = 0.0
        self._token = ""

    def use(self, node: Node) -> None:
        if node != self.node:
            self.close()
            self.node = node

    def fail_over(self, error: ClusterError, stay: bool = False) -> None:
        """Chooses the next node, and pauses after each round. With `stay`, it keeps its node."""
        successor, self._successor = self._successor, None
        self.failures += 1
        if successor and successor != self.node and not stay:
            self.use(successor)
            return
        if not stay:
            self.use(self._nodes.after(self.node))
        rounds, rest = divmod(self.failures, 1 if stay else len(self._nodes.all()))
        if error.status in (401, 403, 404, 501) and not self._reload_token():
            self.pause(1)
        elif rest == 0:
            self.pause(min(0.5, 0.01 * 2 ** min(rounds, 6)) * jitter.uniform(0.5, 1))

    def pause(self, seconds: float) -> None:
        if not self.stopped and self._woken.wait(seconds):
            self._woken.clear()

    def end_pause(self) -> None:
        self._woken.set()

    def request(self, path: str, body: Json | None, timeout: float) -> Json:
        """Makes one attempt: a POST, or without a body a GET."""
        with self._exchange(path, body, timeout) as response:
            answer = decode(response.read(_MAX_MESSAGE_BYTES))
        self._used = real_time()
        return answer

    def stream(self, path: str, body: Json | None, timeout: float) -> Messages:
        """Follows a stream of events. Its end is a `ClusterError`."""
        with closing(self), self._exchange(path, body, timeout) as response:
            fields: dict[bytes, bytes] = {}
            while line := response.readline(_MAX_MESSAGE_BYTES):
                name, _, value = line.partition(b":")
                if name in (b"id", b"event", b"data"):
                    fields[name] = value.strip()
                elif line.isspace() and b"data" in fields:
                    if fields.get(b"event") == b"problem":
                        raise self._problem(fields[b"data"], 0)
                    self._nodes.note(self.node, failed=False)
                    yield fields.get(b"id", b"").decode(), decode(fields[b"data"])
                    fields = {}
        raise ClusterError(f"{self.node}: the stream has ended")

    def allow_silence(self, seconds: float) -> None:
        if sock := self._socket:
            sock.settimeout(seconds)

    def stop(self) -> None:
        """Ends what the connection does now, and all later attempts."""
        self.stopped = True
        self.end_pause()
        self._shut_down()

    def redirect(self, node: Node) -> None:
        """Makes `node` the next one, and ends a Sync or a Watch that waits for another."""
        self._successor = node
        if self.silent_since is not None and self.node != node:
            self._redirected = True
            self._shut_down()

    def disown(self) -> None:
        """`stop` for the child of a fork, whose parent goes on with the socket.

        Greenlets survive a fork. So the descriptor gets a dead socket, which they can close.
        """
        self.stopped = True
        if self._socket and (descriptor := self._socket.fileno()) >= 0:
            with suppress(OSError), socket.socket(socket.AF_UNIX) as dead:
                dead.setblocking(False)
                os.dup2(dead.fileno(), descriptor, inheritable=False)

    def close(self) -> None:
        self._shut_down()  # A child that was forked without Python's hooks has a copy of the socket.
        for part in (self._http, self._socket):
            if part:
                part.close()
        self._http = self._socket = None

    def _shut_down(self) -> None:
        if sock := self._socket:
            with suppress(OSError):
                # SSLSocket.shutdown would take the TLS state from the thread that reads.
                # The class of eventlet has no such method, but its sockets have.
                if hasattr(socket.socket, "shutdown"):
                    socket.socket.shutdown(sock, socket.SHUT_RDWR)
                else:
                    sock.shutdown(socket.SHUT_RDWR)

    def _reload_token(self) -> bool:
        previous = self._token
        with suppress(ValueError):  # The file is missing or empty while somebody replaces it.
            self._token = self._settings.read_token() or previous
        return self._token != previous

    def _count_silence(self, since: float) -> None:
        if self._redirected:
            raise ConnectionAbortedError("another node has answered first")
        if self.silent_since is not None:
            self.silent_since = since

    def _connect(self, timeout: float) -> HTTPConnection:
        if self._http and self._http.sock and real_time() < self._used + _MAX_IDLE_SECONDS:
            with selectors.DefaultSelector() as selector:
                selector.register(self._http.sock, selectors.EVENT_READ)
                if not selector.select(0):  # An idle connection is readable after its end.
                    self.allow_silence(timeout)
                    return self._http
        self.close()
        self._reload_token()
        self._count_silence(real_time())
        endpoint, address = self.node = self._nodes.resolve(self.node)
        assert address, "a resolved node has an address"
        sock = self._socket = socket.socket(address[0])
        if self.stopped:
            raise ConnectionAbortedError("the client is closed")
        sock.settimeout(timeout)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._count_silence(real_time())
        sock.connect(address[1])
        self._count_silence(inf)
        if endpoint.tls:
            context = read_tls(self._settings)
            sock.getpeername()  # Raises after a reset, for which `wrap_socket` can leak the socket.
            sock = self._socket = context.wrap_socket(
                sock, server_hostname=endpoint.host, do_handshake_on_connect=False
            )
            self._count_silence(real_time())
            sock.do_handshake()
        http = self._http = HTTPConnection(endpoint.host, endpoint.port, timeout)
        # A connection that http.client opens by itself would have no TLS.
        http.sock, http.auto_open, http.response_class = sock, False, Response
        return http

    @contextmanager
    def _exchange(self, path: str, body: Json | None, timeout: float) -> Iterator[HTTPResponse]:
        reason, answered = "NOT_CONNECTED", False
        self._redirected, self.silent_since = False, inf if path.startswith("/v1/client/") else None
        try:
            http = self._connect(timeout)
            reason = "OUTCOME_UNKNOWN"
            headers = {"Content-Type": "application/json"}
            if self._token:
                headers["Authorization"] = f"Bearer {self._token}"
            http.request("POST" if body else "GET", path, encode(body) if body else None, headers)
            self._count_silence(real_time())
            with http.getresponse() as response:
                answered, self.silent_since = True, None
                self._nodes.note(self.node, failed=False)
                if response.status != 200:
                    raise self._problem(response.read(_MAX_MESSAGE_BYTES), response.status)
                yield response
        except (OSError, HTTPException, ValueError) as error:
            self.close()
            if self._redirected:
                raise Redirected(f"{self.node}: another node has answered first", reason) from error
            if not (answered or self.stopped):
                self._nodes.note(self.node, failed=not isinstance(error, TimeoutError))
            raise ClusterError(f"{self.node}: {error}", reason) from error
        finally:
            self.silent_since = None

    def _problem(self, data: bytes, status: int) -> ClusterError:
        problem: Json = {"detail": f"HTTP status {status}", "reason": "", "status": status}
        try:
            problem |= decode(data)
        except ValueError:  # Proxies answer without JSON, and so does a node that wants TLS.
            text = data[:200].decode(errors="replace").strip().partition("\n")[0].strip()
            if text and text.isprintable() and not text.startswith("<"):
                problem["detail"] += f": {text}"
        message = f"{self.node}: {problem['detail']}"
        return ClusterError(message, str(problem["reason"]), status or int(problem["status"]))

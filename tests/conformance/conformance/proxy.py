"""A TCP proxy between one client and the nodes. Its faults work for any protocol, also with TLS.

It also reads plain HTTP/1.1, to record and to refuse batches.
"""

import json
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from http.client import parse_headers
from io import BufferedReader
from typing import Literal, get_args

from . import limits
from .expect import Json
from .ports import HOST, reserve

Mode = Literal["pass", "hold", "drop", "down", "freeze", "no_streams", "no_permits", "hints", "no_interval"]
_HINTS = b"HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\n\r\n"
_LARGE_HEADER = b"\r\nX-Padding: " + 40_000 * b"x" + b"\r\n"


@dataclass(eq=False)
class _Link:
    node: int
    client: socket.socket
    server: socket.socket
    lost_replies: bool = False

    def cut(self) -> None:
        for end in (self.client, self.server):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


def _spawn(work: Callable[..., None], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread


class Proxy:
    """Has an address for each of `targets`, until `owner` closes. ../README.md describes the modes.

    The addresses differ in their ports, or with `one_port` in their hosts.
    """

    def __init__(self, owner: ExitStack, targets: list[int], one_port: bool = False) -> None:
        self.targets = targets
        self.requests: list[Json] = []
        self.streams = 0
        # The answers to the next batches, which reach no node.
        self.refusals: list[Json] = []
        # The limit that the views of new connections get.
        self.limit: Json | None = None
        if one_port:
            port = reserve(owner)
            self.addresses = [(f"127.0.0.{number}", port) for number, _ in enumerate(targets, 1)]
        else:
            self.addresses = [(HOST, reserve(owner)) for _ in targets]
        self.endpoints = ",".join(f"{host}:{port}" for host, port in self.addresses)
        self._changed = threading.Condition()
        self._listeners: list[socket.socket] = []
        self._links: set[_Link] = set()
        self._last_node = 0
        # The node of the next connection, and the distance from each address to its node.
        self._first: int | None = None
        self._shift = 0
        self.set("pass")
        owner.callback(self.set, "down")

    def set(self, mode: Mode, delay_ms: int = 0) -> None:
        assert mode in get_args(Mode), f"a proxy has no mode {mode}"
        with self._changed:
            self._mode, self._delay = mode, delay_ms / 1000
            self._frozen = self._last_node if mode == "freeze" else None
            while mode == "down" and self._listeners:
                with self._listeners.pop() as listener, suppress(OSError):
                    listener.shutdown(socket.SHUT_RDWR)
            for link in self._links:
                if mode == "down" or link.lost_replies:
                    link.cut()
            if mode != "down" and not self._listeners:
                self._listeners = [socket.create_server(address) for address in self.addresses]
                for address, listener in enumerate(self._listeners):
                    _spawn(self._accept, address, listener)
            self._changed.notify_all()

    def begin_with(self, node: int) -> None:
        """Lets the address that the client chooses first lead to this one of `targets`."""
        self._first = self._last_node = node

    def _accept(self, address: int, listener: socket.socket) -> None:
        with suppress(OSError):
            while True:
                client = listener.accept()[0]
                with self._changed:
                    if self._first is not None:
                        self._shift, self._first = self._first - address, None
                _spawn(self._serve, (address + self._shift) % len(self.targets), client, listener)

    def _serve(self, node: int, client: socket.socket, listener: socket.socket) -> None:
        with client, suppress(OSError), socket.create_connection((HOST, self.targets[node])) as server:
            link = _Link(node, client, server)
            for end in (client, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with self._changed:
                if listener not in self._listeners:
                    return
                self._links.add(link)
            replies = _spawn(self._forward_replies, link)
            with suppress(OSError), client.makefile("rb") as reader:
                for data in self._requests(reader, client):
                    if node != self._frozen:
                        server.sendall(data)
                    else:
                        link.lost_replies = True
            link.cut()
            replies.join()
            with self._changed:
                self._links.remove(link)

    def _forward_replies(self, link: _Link) -> None:
        with suppress(OSError), link.server.makefile("rb") as reader:
            unchanged = iter(lambda: link.server.recv(1 << 16), b"")
            for data in unchanged if self.limit is None else limits.replies(reader, self.limit):
                time.sleep(self._delay)
                with self._changed:
                    self._changed.wait_for(lambda: self._mode != "hold")
                    link.lost_replies |= self._mode == "drop" or link.node == self._frozen
                    self._last_node = link.node
                if not link.lost_replies:
                    link.client.sendall(self._rewritten(data))
        link.cut()

    def _rewritten(self, reply: bytes) -> bytes:
        if self._mode == "hints" and reply.startswith(b"HTTP/1.1 "):
            return _HINTS + reply.replace(b"\r\n", _LARGE_HEADER, 1)
        if self._mode == "no_interval":
            # The spaces keep the length of the body.
            return reply.replace(b'"every_ms":1000', b'"every_ms":   0')
        return reply

    def _requests(self, reader: BufferedReader, client: socket.socket) -> Iterator[bytes]:
        while reader.peek(4)[:4] in (b"POST", b"GET ", b"PATC", b"DELE"):
            line, headers = reader.readline(), parse_headers(reader)
            size = int(headers.get("Content-Length", 0))
            if len(body := reader.read(size)) < size:
                return
            if b" /v1/client/" in line:
                self.requests.append(request := json.loads(body))
                if request.get("items") and self.refusals:
                    client.sendall(_response(self.refusals.pop(0)))
                    continue
                if request.get("acquire") and self._mode == "no_permits":
                    continue
            if b" /v1/client/watch" in line:
                self.streams += 1
                if self._mode == "no_streams":
                    continue
            yield line + "".join(f"{k}: {v}\r\n" for k, v in headers.items()).encode() + b"\r\n" + body
        yield from iter(reader.read1, b"")


def _response(problem: Json) -> bytes:
    body = json.dumps(problem | {"detail": "refused by the proxy"}) if "reason" in problem else "<html>"
    return f"HTTP/1.1 {problem['status']} Refused\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()

"""The nodes of a cluster: "Choose a node" in docs/internals/protocol.md.

Each address of an endpoint's name is one node.
"""

import encodings.idna  # noqa: F401 - else the first lookup loads it, while a call waits.
import socket
from collections.abc import Callable
from typing import Any, NamedTuple

from .._base.jitter import jitter
from .._settings import Endpoint


class Node(NamedTuple):
    endpoint: Endpoint
    # The family and the address of a socket. None until the name is resolved.
    address: tuple[int, tuple[Any, ...]] | None = None

    def __str__(self) -> str:
        ip = self.address[1][0] if self.address else self.endpoint.host
        return str(self.endpoint) if ip == self.endpoint.host else f"{self.endpoint} ({ip})"


class Nodes:
    """All threads use it without a lock: each change is one operation on a dictionary or a set."""

    def __init__(self, endpoints: list[Endpoint], on_down: Callable[[], None]) -> None:
        self._nodes = {endpoint: [Node(endpoint)] for endpoint in jitter.sample(endpoints, len(endpoints))}
        self._failed: set[Node] = set()
        self._on_down = on_down
        self._salt = jitter.random()

    def all(self) -> list[Node]:
        """Returns the nodes in a random order that stays the same."""
        return [node for nodes in self._nodes.values() for node in nodes]

    def after(self, node: Node) -> Node:
        nodes = self.all()
        known = node if node in nodes else self._nodes[node.endpoint][-1]
        return nodes[(nodes.index(known) + 1) % len(nodes)]

    def resolve(self, node: Node) -> Node:
        """Looks the name up again. Returns `node` if the name still has it. Raises `OSError`."""
        endpoint = node.endpoint
        try:
            found = socket.getaddrinfo(endpoint.host, endpoint.port, type=socket.SOCK_STREAM)
        except OSError:
            self._failed.update(self._nodes[endpoint])
            raise
        addresses = {Node(endpoint, (family, address)) for family, _, _, _, address in found}
        nodes = self._nodes[endpoint] = sorted(addresses, key=lambda node: hash((self._salt, node)))
        self._failed.intersection_update(self.all())
        return node if node in nodes else nodes[0]

    @property
    def down(self) -> bool:
        """Whether the latest attempt on every node has failed at once, so no wait can help."""
        return bool(self._failed) and self._failed.issuperset(self.all())

    def note(self, node: Node, failed: bool) -> None:
        if not failed:
            self._failed.discard(node)
            return
        self._failed.add(node)
        if self.down:
            self._on_down()

    def forget_failures(self) -> None:
        self._failed.clear()

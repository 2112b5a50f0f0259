"""Nodes on free ports of loopback, with their data in a temporary folder."""

import os
import socket
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path

from .api import HOST, Grpc, Http
from .process import PATIENCE, RowError, pauses, server

# Three members, and one that joins.
NODES = (1, 2, 3, 4)


def free_ports(first: int) -> Iterator[int]:
    for port in range(first, first + 1000):
        with socket.socket() as trial:
            trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                trial.bind((HOST, port))
            except OSError:
                continue
        yield port
    raise OSError(f"too few ports from {first} on are free: choose others with --first-port")


class Cluster:
    """All requests go to node 1. Everything ends when `owner` closes."""

    def __init__(self, owner: ExitStack, ports: Iterator[int], members: Sequence[int]) -> None:
        self.ports, self.members, self._owner = ports, members, owner
        self.folder = Path(owner.enter_context(tempfile.TemporaryDirectory(prefix="brama-features.")))
        self.client_ports = {node: next(ports) for node in NODES}
        self._peers = {node: f"{HOST}:{next(ports)}" for node in NODES}
        self.environment = {key: value for key, value in os.environ.items() if not key.startswith("BRAMA_")}
        self.environment |= {"BRAMA_ENDPOINTS": f"{HOST}:{self.client_ports[1]}", "BRAMA_TIMEOUT": "60s"}
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.http = owner.enter_context(closing(Http(self.client_ports[1])))
        self.grpc = owner.enter_context(closing(Grpc(self.client_ports[1])))

    def flags(self, node: int, data_dir: str = "") -> list[str]:
        """Those of `serve` and `restore`."""
        members = ",".join(f"{member}={self._peers[member]}" for member in self.members)
        return [
            *("--id", str(node), "--data-dir", str(self.folder / (data_dir or str(node)))),
            *("--client-listen", f"{HOST}:{self.client_ports[node]}", "--peer-listen", self._peers[node]),
            *(("--members", members) if node in self.members else ("--join", self._peers[1])),
        ]

    def start(self, *nodes: int) -> None:
        """Returns when they are ready."""
        for node in nodes:
            started = server(["serve", *self.flags(node)], self.environment, self._log(node))
            self.nodes[node] = self._owner.enter_context(started)
        for node in nodes:
            self._await_ready(node)

    def stop(self, *nodes: int) -> None:
        for node in nodes:
            self.nodes[node].terminate()
            self.nodes.pop(node).wait(PATIENCE)

    def get(self, node: int, path: str) -> str:
        with closing(Http(self.client_ports[node])) as http:
            return http.text(path)

    def _await_ready(self, node: int) -> None:
        for _ in pauses(f"ready node {node}"):
            if self.nodes[node].poll() is not None:
                del self.nodes[node]
                raise RowError(f"node {node} has ended: {self._log(node).read_text()[-500:]}")
            with suppress(OSError, RowError):
                self.get(node, "/readyz")
                return

    def _log(self, node: int) -> Path:
        return self.folder / f"{node}.log"

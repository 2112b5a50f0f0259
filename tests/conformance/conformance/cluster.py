"""Real nodes, configured by `brama init`. All tests in Python start their nodes with this."""

import json
import os
import ssl
import subprocess
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from functools import partial
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import IO

from .expect import PATIENCE, Json, until
from .ports import HOST, reserve
from .proxy import Proxy

# `brama init` puts the port for peers so far above that for clients.
PEER_OFFSET = 10
_SUITE = Path(__file__).parent.parent


def clean_environment() -> dict[str, str]:
    return {key: value for key, value in os.environ.items() if not key.startswith("BRAMA_")}


def timing(elections: bool) -> list[str]:
    """Flags for nodes. Without `elections`, no wait of a test outlasts an election timeout.

    A new cluster has a leader at once all the same. With `elections`, a lost leader is replaced in
    seconds, and a busy machine can cause further elections.
    """
    shortest, longest = (2, 3) if elections else (45, 60)
    settings = f"election_timeout_min={shortest}s election_timeout_max={longest}s heartbeat_interval=300ms"
    return [f"--set=raft.{setting}" for setting in settings.split()]


def reserve_for_nodes(owner: ExitStack, nodes: int) -> int:
    """A free value for `--port` of `brama init` and `brama dev`."""
    return reserve(owner, [*range(nodes), *range(PEER_OFFSET, PEER_OFFSET + nodes)])


def initialize(owner: ExitStack, program: str, folder: Path, nodes: int) -> list[int]:
    """Runs `brama init`, and returns the ports for clients."""
    first = reserve_for_nodes(owner, nodes)
    init = [program, "init", str(folder), "--port", str(first), "--host", ",".join([HOST] * nodes)]
    subprocess.run(init, env=clean_environment(), check=True, stdout=subprocess.DEVNULL)
    return list(range(first, first + nodes))


def serve(
    owner: ExitStack, program: str, config: Path, flags: Sequence[str], log: IO[str] | None = None
) -> subprocess.Popen[bytes]:
    """Starts a node, which ends with `owner`."""
    command = [program, "serve", "--config", str(config), *flags]
    node = owner.enter_context(subprocess.Popen(command, env=clean_environment(), stdout=log, stderr=log))
    owner.callback(node.kill)
    return node


class Cluster:
    """Its processes and files end with `owner`.

    `kill_leader` needs `elections`, and `cut_off` needs `peer_proxies`.
    """

    def __init__(
        self,
        owner: ExitStack,
        nodes: int = 3,
        secure: bool = False,
        settings: Sequence[str] = (),
        backup: str = "",
        elections: bool = False,
        peer_proxies: bool = False,
    ) -> None:
        program = os.environ["BRAMA_BIN"]
        flags = ["--log-level=error", *timing(elections), *(f"--set={setting}" for setting in settings)]
        self.folder = Path(owner.enter_context(tempfile.TemporaryDirectory(prefix="brama-")))
        self.ports = initialize(owner, program, self.folder, nodes)
        self.environment = {"BRAMA_ENDPOINTS": ",".join(f"{HOST}:{port}" for port in self.ports)}
        self._headers = {"Content-Type": "application/json"}
        self._tls = None
        if secure:
            ca, token = self.folder / "ca.crt", self.folder / "admin.token"
            self.environment |= {"BRAMA_CA": str(ca), "BRAMA_TOKEN_FILE": str(token)}
            self._headers["Authorization"] = f"Bearer {token.read_text().strip()}"
            self._tls = ssl.create_default_context(cafile=ca)
        self._running: dict[int, subprocess.Popen[bytes]] = {}
        self._peers = {port: Proxy(owner, [port + PEER_OFFSET]) for port in self.ports if peer_proxies}
        # The ports of the nodes that are cut off, in that order.
        self.isolated: list[int] = []
        for number, port in enumerate(self.ports, 1):
            config = self.folder / f"node{number}.toml"
            for proxy in self._peers.values():
                direct = f'peer = "{HOST}:{proxy.targets[0]}"'
                config.write_text(config.read_text().replace(direct, f'peer = "{proxy.endpoints}"'))
            if not secure:
                config.write_text(config.read_text().partition("[security]")[0])
            if backup and number == 1:
                restore = [program, "restore", str(_SUITE / backup), "--config", str(config)]
                restored = subprocess.run(restore, env=clean_environment(), check=False, capture_output=True)
                assert restored.returncode == 0, restored.stderr
            self._running[port] = serve(owner, program, config, flags)
        for port in self.ports:
            until(partial(self._sync, port), {"has_quorum": True})

    def request(self, method: str, path: str, body: Json | None = None) -> Json:
        """The answer of the first node that can give one. A refusal has `error` with its reason."""
        deadline = time.monotonic() + PATIENCE
        while True:
            for port in sorted(self._running, key=self.isolated.count):
                answer = self._attempt(port, method, path, body)
                if answer.get("status", 200) < 500 or time.monotonic() > deadline:
                    return answer
            time.sleep(0.05)

    def send(self, port: int, method: str, path: str, body: Json | None) -> HTTPConnection:
        connection = (
            HTTPSConnection(HOST, port, timeout=PATIENCE, context=self._tls)
            if self._tls
            else HTTPConnection(HOST, port, timeout=PATIENCE)
        )
        connection.request(method, path, None if body is None else json.dumps(body), self._headers)
        return connection

    def leader(self) -> int:
        """Its port."""
        status = until(lambda: self.request("GET", "/v1/cluster"), {"leader_id": {"$min": 1}})
        return self.ports[int(status["leader_id"]) - 1]

    def kill_leader(self) -> None:
        self._running.pop(self.leader()).kill()

    def cut_off(self) -> None:
        """Keeps later changes from one more follower, and waits until the nodes have noticed it."""
        leader = self.leader()
        follower = next(port for port in self.ports if port not in (leader, *self.isolated))
        revision = self._sync(leader)["header"]["revision"]
        until(partial(self._sync, follower), {"header": {"revision": {"$min": revision}}})
        self._peers[follower].set("down")
        self.isolated.append(follower)
        for port in self.ports if 2 * len(self.isolated) >= len(self.ports) else [follower]:
            until(partial(self._sync, port), {"has_quorum": False})
            # Streams learn of it only at the node's next health check.
            until(partial(self._watch, port), {"has_quorum": False})

    def reconnect(self) -> None:
        while self.isolated:
            self._peers[self.isolated.pop()].set("pass")

    def _sync(self, port: int) -> Json:
        return self._attempt(port, "POST", "/v1/client/sync", {})

    def _watch(self, port: int) -> Json:
        """The first message of a new stream."""
        with closing(self.send(port, "POST", "/v1/client/watch", {})) as connection:
            message: Json = json.loads(connection.getresponse().readline().removeprefix(b"data:"))
        return message

    def _attempt(self, port: int, method: str, path: str, body: Json | None) -> Json:
        try:
            with closing(self.send(port, method, path, body)) as connection:
                response = connection.getresponse()
                answer: Json = json.load(response)
        except (OSError, HTTPException) as error:
            return {"status": 503, "error": repr(error)}
        if response.status >= 300:
            answer["error"] = f"{answer.get('reason')}: {answer.get('detail')}"
        return answer

"""The machines of an operator: configurations, processes, disks, and the command line."""

import json
import re
import shutil
import ssl
import subprocess
import urllib.request
from collections.abc import Iterable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from conformance.cluster import PEER_OFFSET, clean_environment, initialize, reserve_for_nodes, serve, timing
from conformance.expect import Json, until
from conformance.ports import HOST

PATIENCE = 90.0


@dataclass
class Node:
    """`config` is written once: no procedure edits it."""

    id: int
    port: int
    config: Path
    data: Path
    process: subprocess.Popen[bytes] | None = None


class Site:
    """Three nodes from `brama init`, and free ports for `spares` more. All ends with `owner`."""

    def __init__(
        self, owner: ExitStack, folder: Path, program: str, spares: int, has_backup_dir: bool
    ) -> None:
        self.folder, self.program, self.has_backup_dir = folder, program, has_backup_dir
        self.backups = folder / "backups"
        self.ca = folder / "ca.crt"
        self._owner = owner
        ports = initialize(owner, program, folder, 3) + [reserve_for_nodes(owner, 1) for _ in range(spares)]
        self.all_endpoints = [f"{HOST}:{port}" for port in ports]
        self._unused = (
            Node(id, port, folder / f"node{id}.toml", folder / f"data/node{id}")
            for id, port in enumerate(ports, 1)
        )
        self.nodes = [next(self._unused) for _ in range(3)]
        self.backups.mkdir()
        for node in self.nodes:
            self._configure(node, re.sub(r"\[backup\].*?\n\n", "", node.config.read_text(), flags=re.S))

    def new_node(self) -> Node:
        """Writes certificate and configuration, as in docs/operate/upgrade.md."""
        node, folder = next(self._unused), self.folder
        self.run("cert", "node", node.id, "--cluster", "brama", "--host", HOST)
        join = json.dumps([f"{HOST}:{other.port + PEER_OFFSET}" for other in self.nodes])
        self._configure(
            node,
            f"""
            [node]
            id = {node.id}
            data_dir = "{node.data}"
            client_listen = "{HOST}:{node.port}"
            peer_listen = "{HOST}:{node.port + PEER_OFFSET}"
            [cluster]
            name = "brama"
            join = {join}
            [security]
            mode = "required"
            ca_file = "{self.ca}"
            cert_file = "{folder}/node{node.id}.crt"
            key_file = "{folder}/node{node.id}.key"
            """,
        )
        self.nodes.append(node)
        return node

    def _configure(self, node: Node, text: str) -> None:
        backup = f'[backup]\ndir = "{self.backups}"\n' if self.has_backup_dir else ""
        node.config.write_text(f"{text}\n{backup}")

    def start(self, node: Node) -> None:
        if node.process is None:
            with (self.folder / f"node{node.id}.log").open("a") as log:
                node.process = serve(self._owner, self.program, node.config, timing(elections=True), log)

    def stop(self, node: Node) -> None:
        if node.process:
            node.process.terminate()
            node.process.wait(PATIENCE)
            node.process = None

    def lose_disks(self, nodes: Iterable[Node]) -> None:
        for node in nodes:
            if node.process:
                node.process.kill()
            self.stop(node)
            shutil.rmtree(node.data, ignore_errors=True)

    def passes(self, node: Node, probe: str) -> bool:
        """Whether `/livez` or `/readyz` of a started node succeeds."""
        assert node.process
        assert node.process.poll() is None, f"node {node.id} has exited with {node.process.returncode}"
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.ca))
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)
        try:
            with opener.open(f"https://{HOST}:{node.port}/{probe}", timeout=PATIENCE):
                return True
        except OSError:
            return False

    def attempt(self, *words: object, on: Node | None = None) -> subprocess.CompletedProcess[str]:
        """Runs a command with the endpoints of all nodes, or with that of `on`."""
        command, environment = [self.program, *map(str, words)], self._environment([on] if on else self.nodes)
        return subprocess.run(
            command, env=environment, cwd=self.folder, capture_output=True, text=True, timeout=PATIENCE
        )

    def follow(self, output: Path, *words: str) -> subprocess.Popen[bytes]:
        """Starts a command that writes to `output` until the site ends."""
        with output.open("w") as file:
            process = subprocess.Popen([self.program, *words], env=self._environment(self.nodes), stdout=file)
        self._owner.enter_context(process)
        self._owner.callback(process.kill)
        return process

    def _environment(self, nodes: Iterable[Node]) -> dict[str, str]:
        return clean_environment() | {
            "BRAMA_ENDPOINTS": ",".join(f"{HOST}:{node.port}" for node in nodes),
            "BRAMA_CA": str(self.ca),
            "BRAMA_TOKEN_FILE": str(self.folder / "admin.token"),
            "BRAMA_TIMEOUT": "30s",
        }

    def run(self, *words: object, on: Node | None = None) -> str:
        """The output of a command that must succeed."""
        result = self.attempt(*words, on=on)
        assert result.returncode == 0, (
            f"{result.args[1:]} has exited with {result.returncode}: {result.stderr}"
        )
        return result.stdout

    def insist(self, *words: object, on: Node | None = None) -> list[Json]:
        """Repeats a command until it succeeds, as after an election. Returns its JSON lines."""

        def attempt() -> Json:
            result = self.attempt(*words, "--json", on=on)
            return {"code": result.returncode, "out": result.stdout, "error": f"{words}: {result.stderr}"}

        return [json.loads(line) for line in until(attempt, {"code": 0}, PATIENCE)["out"].splitlines()]

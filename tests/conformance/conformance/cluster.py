"""Real nodes, configured by `brama init`."""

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

from .expect import PATIENCE, Json, until
from .ports import HOST, reserve

# With the defaults, debug builds on a busy machine lose their leader.
_ELECTIONS = ("heartbeat_interval=300ms", "election_timeout_min=2s", "election_timeout_max=3s")


def clean_environment() -> dict[str, str]:
    return {key: value for key, value in os.environ.items() if not key.startswith("BRAMA_")}


class Cluster:
    """Its processes and files end with `owner`."""

    def __init__(
        self,
        owner: ExitStack,
        nodes: int = 3,
        secure: bool = False,
        settings: Sequence[str] = (),
        backup: str = "",
    ) -> None:
        program, environment = os.environ["BRAMA_BIN"], clean_environment()
        self.folder = Path(owner.enter_context(tempfile.TemporaryDirectory(prefix="brama-")))
        first = reserve(owner, [*range(nodes), *range(10, 10 + nodes)])
        self.ports = list(range(first, first + nodes))
        init = [program, "init", str(self.folder), "--port", str(first), "--host", ",".join([HOST] * nodes)]
        subprocess.run(init, env=environment, check=True, stdout=subprocess.DEVNULL)
        self.environment = {"BRAMA_ENDPOINTS": ",".join(f"{HOST}:{port}" for port in self.ports)}
        self._headers = {"Content-Type": "application/json"}
        self._tls = None
        if secure:
            ca, token = self.folder / "ca.crt", self.folder / "admin.token"
            self.environment |= {"BRAMA_CA": str(ca), "BRAMA_TOKEN_FILE": str(token)}
            self._headers["Authorization"] = f"Bearer {token.read_text().strip()}"
            self._tls = ssl.create_default_context(cafile=ca)
        self._running: dict[int, subprocess.Popen[bytes]] = {}
        for number, port in enumerate(self.ports, 1):
            config = self.folder / f"node{number}.toml"
            if not secure:
                config.write_text(config.read_text().partition("[security]")[0])
            if backup and number == 1:
                restore = [
                    program,
                    "restore",
                    str(Path(__file__).parent.parent / backup),
                    "--config",
                    str(config),
                ]
                restored = subprocess.run(restore, env=environment, check=False, capture_output=True)
                assert restored.returncode == 0, restored.stderr
            serve = [program, "serve", "--config", str(config), "--log-level", "error"]
            serve += [f"--set=raft.{setting}" for setting in _ELECTIONS if nodes > 1]
            serve += [f"--set={setting}" for setting in settings]
            self._running[port] = owner.enter_context(subprocess.Popen(serve, env=environment))
            owner.callback(self._running[port].kill)
        for port in self.ports:
            until(partial(self._attempt, port, "POST", "/v1/client/sync", {}), {"has_quorum": True})

    def request(self, method: str, path: str, body: Json | None = None) -> Json:
        """The answer of the first node that can give one. A refusal has `error` with its reason."""
        deadline = time.monotonic() + PATIENCE
        while True:
            for port in self._running:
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

    def kill_leader(self) -> None:
        status = until(lambda: self.request("GET", "/v1/cluster"), {"leader_id": {"$min": 1}})
        self._running.pop(self.ports[status["leader_id"] - 1]).kill()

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

"""A process of `brama proxy`."""

import os
import re
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPResponse

from conformance.cluster import clean_environment
from conformance.expect import PATIENCE, until
from conformance.ports import HOST, reserve


def send(port: int, path: str, form: str | None = None) -> tuple[HTTPResponse, str]:
    """Makes a GET, or a POST of the form. Returns the response and its body."""
    with closing(HTTPConnection(HOST, port, timeout=PATIENCE)) as connection:
        connection.request("POST" if form else "GET", path, form)
        response = connection.getresponse()
        return response, response.read().decode()


class Proxy:
    """Runs a command of the page until `owner` closes, and returns when it has joined the cluster.

    The command gets free ports on loopback, this upstream, and a timeout for a busy machine.
    """

    def __init__(
        self, owner: ExitStack, arguments: Sequence[str], upstream: str, variables: Mapping[str, str]
    ) -> None:
        self.port, self.admin_port = reserve(owner), reserve(owner)
        self.url = f"http://{HOST}:{self.port}"
        words = [word for argument in arguments for word in argument.split("=", 1)]
        if "--admin-listen" not in words:
            words += ["--admin-listen", ""]
        for flag, value in {
            "--listen": f"{HOST}:{self.port}",
            "--admin-listen": f"{HOST}:{self.admin_port}",
            "--upstream": upstream,
            "--timeout": f"{PATIENCE:.0f}s",
        }.items():
            words[words.index(flag) + 1] = value
        command, environment = [os.environ["BRAMA_BIN"], *words], {**clean_environment(), **variables}
        self.process = owner.enter_context(subprocess.Popen(command, env=environment, stdout=subprocess.PIPE))
        owner.callback(self.process.kill)
        assert self.process.stdout
        assert self.process.stdout.readline().decode() == f"listening on {self.url}\n"
        until(lambda: self.metric("brama_proxy_cluster_connected"), 1)

    def metrics(self) -> str:
        return send(self.admin_port, "/metrics")[1]

    def metric(self, name: str, label: str = "") -> int:
        [value] = re.findall(rf"^{name}\{{.*{label}.*\}} (\d+)$", self.metrics(), re.MULTILINE)
        return int(value)

    def calls(self, outcome: str) -> int:
        return self.metric("brama_proxy_calls_total", f'outcome="{outcome}"')

    def rejects(self) -> bool:
        """Makes a call, and tells whether it was rejected."""
        return "Brama-Rejected" in send(self.port, "/")[0].headers

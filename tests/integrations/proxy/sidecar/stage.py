"""What all checks share: a node with TLS and tokens, and the certificate of the upstreams."""

import os
import ssl
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack

from conformance.cluster import Cluster, clean_environment
from conformance.expect import PATIENCE, Json, until

from .proxy import FileProxy, Proxy
from .upstream import Api, Upstream


def run(*command: str, stdin: str = "", variables: dict[str, str] | None = None) -> str:
    """Returns the output of a command that must succeed."""
    environment = {**clean_environment(), **(variables or {})}
    result = subprocess.run(
        command, input=stdin, env=environment, capture_output=True, text=True, timeout=PATIENCE, check=False
    )
    assert result.returncode == 0, (command, result.stdout, result.stderr)
    return result.stdout


class Stage:
    def __init__(self, owner: ExitStack) -> None:
        self.owner = owner
        self.cluster = Cluster(owner, nodes=1, secure=True)
        self.folder = self.cluster.folder
        self.token = self.folder / "checkout.token"
        self.brama("token", "create", "checkout", "--role", "report", "--out", str(self.token))
        # The upstreams have another CA than the cluster.
        folder = self.folder / "upstream"
        self.brama("cert", "ca", "--out", str(folder))
        self.brama("cert", "node", "1", "--host=localhost", f"--ca-key={folder}/ca.key", f"--out={folder}")
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._tls.load_cert_chain(folder / "node1.crt", folder / "node1.key")
        self.upstream_ca = str(folder / "ca.crt")
        # With this, the CA of the upstreams is the system's.
        self.system = {"SSL_CERT_FILE": self.upstream_ca}
        self.variables = {
            **self.cluster.environment,
            "BRAMA_TOKEN_FILE": str(self.token),
            "BRAMA_SERVICE": "checkout",
        }

    def brama(self, *arguments: str) -> str:
        """Runs a command as the cluster's administrator."""
        variables = {**self.cluster.environment, "BRAMA_TIMEOUT": f"{PATIENCE:.0f}s"}
        return run(os.environ["BRAMA_BIN"], *arguments, variables=variables)

    def upstream(self, api: Api, tls: bool = True) -> Upstream:
        return Upstream(self.owner, api, self._tls if tls else None)

    def proxy(self, arguments: Sequence[str], upstream: Upstream) -> Proxy:
        return Proxy(self.owner, arguments, upstream.url, self.variables | self.system)

    def file_proxy(self, name: str, text: str, variables: dict[str, str] | None = None) -> FileProxy:
        """Saves the text as a file, and returns when its proxy has joined the cluster."""
        file = self.folder / f"{name}.toml"
        file.write_text(text)
        proxy = FileProxy(self.owner, file, self.variables | self.system | (variables or {}))
        until(proxy.is_connected)
        return proxy

    def status(self, circuit: str, scope: str = "") -> Json:
        return self.cluster.request("GET", f"/v1/circuits/{circuit}" + (f"?scope={scope}" if scope else ""))

    def open(self, proxy: Proxy, circuit: str, scope: str = "") -> None:
        """Returns when the proxy rejects calls. It advises a time for which SDKs would wait."""
        until(lambda: "error" in self.status(circuit, scope), False)
        self.brama("open", circuit, "--expiry=110s", *([f"--scope={scope}"] if scope else []))
        until(proxy.rejects)

"""etcd, kube-apiserver and kube-controller-manager on the loopback address."""

import http.client
import json
import os
import secrets
import ssl
import threading
from typing import Any

from containers import GATEWAY, wait_for_port
from support import DEADLINE, WORK, attempt, expect, run, start, wait_for

Json = dict[str, Any]

SERVER = "https://127.0.0.1:6443"
CORE = "/api/v1/namespaces/default"
CONTROLLERS = "statefulset,serviceaccount,disruption,endpointslice,pvc-protection,garbagecollector"


class ControlPlane:
    """Afterwards, `kubectl` and `helm` use it."""

    def __init__(self) -> None:
        folder = WORK / "kubernetes"
        folder.mkdir()
        self._token = secrets.token_hex()
        (folder / "tokens").write_text(f"{self._token},admin,admin,system:masters\n")
        key = folder / "accounts.key"
        run("openssl", "ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", key)
        start("etcd", "etcd", f"--data-dir={folder}/etcd")
        wait_for_port(2379)
        start(
            "kube-apiserver",
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--bind-address=127.0.0.1",
            "--watch-cache=false",
            f"--advertise-address={GATEWAY}",
            "--service-cluster-ip-range=10.98.0.0/16",
            f"--cert-dir={folder}",
            f"--token-auth-file={folder}/tokens",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            "--service-account-issuer=https://kubernetes.default.svc",
        )
        wait_for_port(6443)
        certificate = str(folder / "apiserver.crt")
        tls = ssl.create_default_context(cafile=certificate)
        # One connection for all threads: handshakes would cost more than the nodes do.
        self._connection = http.client.HTTPSConnection("127.0.0.1", 6443, timeout=DEADLINE, context=tls)
        self._lock = threading.Lock()
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "it", "cluster": {"server": SERVER, "certificate-authority": certificate}}],
            "users": [{"name": "it", "user": {"token": self._token}}],
            "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it"}}],
            "current-context": "it",
        }
        (folder / "config").touch(0o600)
        (folder / "config").write_text(json.dumps(config))
        os.environ["KUBECONFIG"] = str(folder / "config")
        wait_for("kube-apiserver", lambda: attempt("kubectl", "get", "--raw", "/readyz").returncode == 0)
        flags = [f"--kubeconfig={folder}/config", "--leader-elect=false", "--secure-port=0"]
        start("kube-controller-manager", "kube-controller-manager", *flags, f"--controllers={CONTROLLERS}")
        wait_for("the service account", lambda: self.call("GET", f"{CORE}/serviceaccounts/default"))
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.call("PATCH", CORE, {"metadata": {"labels": labels}})

    def call(self, method: str, path: str, body: Json | None = None) -> Json | None:
        """Returns None if the object does not exist, or is in conflict with the request."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": kind}
        with self._lock:
            self._connection.request(method, path, json.dumps(body) if body else None, headers)
            response = self._connection.getresponse()
            text = response.read().decode()
        if response.status in (404, 409):
            return None
        expect(response.status < 300, f"{method} {path}: {response.status} {text}")
        result: Json = json.loads(text)
        return result

    def items(self, path: str) -> list[Json]:
        return list((self.call("GET", path) or {}).get("items", []))

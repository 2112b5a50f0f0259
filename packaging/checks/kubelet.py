"""Takes the place of scheduler, kubelet and cluster DNS, for the fields that the chart uses."""

import base64
import http.client
import os
import re
import ssl
import subprocess
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path

from containers import Container, Image, Mount, Network, write_whole
from control_plane import CORE, ControlPlane, Json
from support import WORK

NODE = "machine"
# What a platform such as OpenShift gives to a pod that asks for no ids.
ASSIGNED = dict.fromkeys(["runAsUser", "runAsGroup", "fsGroup"], 1_000_680_000)
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
# In seconds. Pods are probed more often than the chart asks until they are ready, so an update
# leaves them less time to catch up than a real one.
INTERVAL = 0.3
READY_INTERVAL = 2


class Kubelet:
    def __init__(self, api: ControlPlane, network: Network, image: Image) -> None:
        self.api, self.network, self.image = api, network, image
        # The newest pod of each name.
        self.pods: dict[str, Pod] = {}
        # The names and exit codes of all processes that have ended.
        self.exits: list[tuple[str, int]] = []
        # Containers create their mount points in the same image.
        self.mounting = threading.Lock()
        api.call("POST", "/api/v1/nodes", {"metadata": {"name": NODE}})
        in_background(self._run)

    def _run(self) -> None:
        while True:
            manifests = self.api.items(f"{CORE}/pods")
            # A pod that is deleted while it is being bound disappears without a grace period.
            wanted = {it["metadata"]["uid"] for it in manifests if "deletionTimestamp" not in it["metadata"]}
            for pod in self.pods.values():
                pod.is_deleted = pod.uid not in wanted
            for manifest in manifests:
                name, uid = manifest["metadata"]["name"], manifest["metadata"]["uid"]
                if (last := self.pods.get(name)) and (last.uid == uid or not last.has_ended):
                    continue
                if (claims := self._claims(manifest)) is not None and self._bind(name, uid):
                    self.pods[name] = Pod(self, manifest, claims)
                    in_background(self.pods[name].run)
            self.network.publish(self._names())
            time.sleep(INTERVAL)

    def _claims(self, manifest: Json) -> dict[str, Path] | None:
        """The folders of a pod's persistent volumes. None: the pod must wait for a claim."""
        folders = {}
        for volume in manifest["spec"]["volumes"]:
            if source := volume.get("persistentVolumeClaim"):
                claim = self.api.call("GET", f"{CORE}/persistentvolumeclaims/{source['claimName']}")
                if not claim or "deletionTimestamp" in claim["metadata"]:
                    return None
                folders[volume["name"]] = WORK / "volumes" / claim["metadata"]["uid"]
        return folders

    def _bind(self, name: str, uid: str) -> bool:
        binding = {"metadata": {"name": name, "uid": uid}, "target": {"kind": "Node", "name": NODE}}
        return self.api.call("POST", f"{CORE}/pods/{name}/binding", binding) is not None

    def _names(self) -> dict[str, str]:
        names = {}
        for part in self.api.items(SLICES):
            service = part["metadata"]["labels"]["kubernetes.io/service-name"]
            for endpoint in part.get("endpoints") or []:
                if endpoint["conditions"]["ready"] and (pod := endpoint.get("hostname")):
                    names[f"{pod}.{service}.default.svc.cluster.local"] = endpoint["addresses"][0]
        return names


class Pod:
    def __init__(self, kubelet: Kubelet, manifest: Json, claims: dict[str, Path]) -> None:
        self.kubelet, self.api = kubelet, kubelet.api
        self.name: str = manifest["metadata"]["name"]
        self.uid: str = manifest["metadata"]["uid"]
        self.spec: Json = manifest["spec"]
        [self.container_spec] = self.spec["containers"]
        self.ids: Json = ASSIGNED | self.spec["securityContext"]
        self.group: int = self.ids["fsGroup"]
        self.is_deleted = False
        self.has_ended = False
        self.is_ready: bool | None = None
        self.process: subprocess.Popen[bytes] | None = None
        self.folders: dict[str, Path] = {}
        for volume in self.spec["volumes"]:
            folder = claims.get(volume["name"], WORK / "volumes" / self.uid / volume["name"])
            folder.mkdir(parents=True, exist_ok=True)
            os.chown(folder, 0, self.group)
            folder.chmod(0o2775)
            self.folders[volume["name"]] = folder
        self.env: dict[str, str] = {}
        for variable in self.container_spec["env"]:
            if "valueFrom" in variable:
                fields = {"metadata.name": self.name}
                self.env[variable["name"]] = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            else:
                self.env[variable["name"]] = self._expand(variable.get("value", ""))
        user = "{runAsUser}:{runAsGroup}".format(**self.ids)
        mounts = [
            Mount(mount["mountPath"], self.folders[mount["name"]], not mount.get("readOnly"))
            for mount in self.container_spec["volumeMounts"]
        ]
        with kubelet.mounting:
            self.container = Container(kubelet.network, kubelet.image, user, self.env, mounts)

    def run(self) -> None:
        """Runs the pod until it is deleted."""
        has_started, has_files, next_update = False, False, 0.0
        while not self.is_deleted:
            is_due = not self.is_ready or time.monotonic() >= next_update
            if is_due:
                has_files = self._update_files()
                next_update = time.monotonic() + READY_INTERVAL
            if self.process and (code := self.process.poll()) is not None:
                self.kubelet.exits.append((self.name, code))
                self.process, has_started = None, False
            elif not self.process and has_files:
                self.process = self.container.start(self.name, self._command(self.container_spec))
            if is_due or not self.process:
                has_started = has_started or self.probe("startupProbe")
                self._report(has_started and self.probe("readinessProbe"))
            time.sleep(INTERVAL)
        if self.process:
            if lifecycle := self.container_spec.get("lifecycle"):
                time.sleep(lifecycle["preStop"]["sleep"]["seconds"])
            self.process.terminate()
            code = self.process.wait(self.spec["terminationGracePeriodSeconds"])
            self.kubelet.exits.append((self.name, code))
        self.container.host.unplug()
        self.has_ended = True
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
        self.api.call("DELETE", f"{CORE}/pods/{self.name}", options)

    def probe(self, kind: str) -> bool:
        if not (probe := self.container_spec.get(kind)):
            return self.process is not None
        request, timeout = probe["httpGet"], probe["timeoutSeconds"]
        ports = {port["name"]: port["containerPort"] for port in self.container_spec["ports"]}
        address = f"{self.container.host.address}:{ports[request['port']]}"
        connection = http.client.HTTPConnection(address, timeout=timeout)
        if request["scheme"] == "HTTPS":
            # A kubelet verifies no certificate.
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(address, timeout=timeout, context=tls)
        try:
            connection.request("GET", request["path"])
            return connection.getresponse().status == 200
        except OSError, http.client.HTTPException:
            return False
        finally:
            connection.close()

    def _command(self, container: Json) -> list[str]:
        return [self._expand(word) for word in container["command"] + container.get("args", [])]

    def _expand(self, text: str) -> str:
        def value(found: re.Match[str]) -> str:
            return self.env.get(found[1], found[0]) if found[1] else "$"

        return re.sub(r"\$\$|\$\((\w+)\)", value, text)

    def _update_files(self) -> bool:
        """Writes the files of ConfigMaps and Secrets. Returns whether all of these exist."""
        for volume in self.spec["volumes"]:
            kind = next((kind for kind in ("configMap", "secret", "projected") if kind in volume), None)
            if not kind:
                continue
            for source in volume[kind].get("sources", [volume]):
                if (files := self._files(source)) is None:
                    return False
                for name, content in files.items():
                    path = self.folders[volume["name"]] / name
                    if not path.exists() or path.read_bytes() != content:
                        write_whole(path, content, volume[kind]["defaultMode"], self.group)
        return True

    def _files(self, source: Json) -> dict[str, bytes] | None:
        """The files of a ConfigMap or a Secret, by their paths. None: the pod must wait for it."""
        is_secret = "secret" in source
        spec = source["secret" if is_secret else "configMap"]
        name = spec.get("secretName") or spec["name"]
        found = self.api.call("GET", f"{CORE}/{'secrets' if is_secret else 'configmaps'}/{name}")
        data = found["data"] if found else {}
        paths = {item["key"]: item["path"] for item in spec.get("items", [])} or {key: key for key in data}
        if not spec.get("optional") and (not found or paths.keys() - data.keys()):
            return None
        decode = base64.b64decode if is_secret else str.encode
        return {paths[key]: decode(text) for key, text in data.items() if key in paths}

    def _report(self, is_ready: bool) -> None:
        if is_ready != self.is_ready:
            self.is_ready = is_ready
            address = self.container.host.address
            now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            status = {
                "phase": "Running",
                "podIP": address,
                "podIPs": [{"ip": address}],
                "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}],
            }
            self.api.call("PATCH", f"{CORE}/pods/{self.name}/status", {"status": status})


def in_background(task: Callable[[], None]) -> None:
    """Runs `task` in a thread. Its failure ends the check."""

    def guarded() -> None:
        try:
            task()
        except Exception:
            traceback.print_exc()
            os._exit(1)

    threading.Thread(target=guarded, daemon=True).start()

"""Checks the Helm chart with the commands of docs/operate/kubernetes.md. See `run`."""

import base64
import contextlib
import itertools
import json
import os
import re
import shutil
import signal
import socket
import ssl
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import addons
from containers import Image, Network
from control_plane import CORE, ControlPlane
from kubelet import ASSIGNED, Kubelet
from support import PROJECT, WORK, CheckError, Page, attempt, expect, run, shell, step, wait_for

CHART = PROJECT / "packaging/helm/brama"
DOMAIN = "brama-nodes.default.svc.cluster.local"
VOTERS = ["brama-0", "brama-1", "brama-2"]
# `kubectl exec` needs a real kubelet.
KUBECTL = """kubectl() {
  case "$1 $2" in
    # As in a container, the input is a pipe that belongs to the user.
    "exec -i") cat | { chown 65532 /dev/stdin; sh "$TMPDIR/exec/$3" "${@:5}"; } ;;
    exec*) sh "$TMPDIR/exec/$2" "${@:4}" ;;
    *) command kubectl "$@" ;;
  esac
}
"""
UPGRADE = f"helm upgrade brama {CHART} --reset-then-reuse-values"
NO_BACKUPS = "--set=withoutBackups=true"
PROXY = "http://brama:hunter2$(A)'@proxy.example:3128"
DIGEST = "sha256:" + "0" * 64
ALL_VALUES = {
    "voters": 5,
    "learners": 2,
    "nodeIds": {"all-brama-1": 6},
    "antiAffinity": "required",
    "imagePullSecrets": [{"name": "registry"}],
    "tls": {"secretName": "other"},
    "config": {
        "security": {"trusted_proxies": ["10.0.0.0/8", "192.168.0.1"]},
        "webhooks": {"https_proxy": PROXY},
    },
    "image": {"digest": DIGEST},
    "commonLabels": {"team": "sre", "a": "c", "app.kubernetes.io/name": "other"},
    "serviceAccount": {"create": True, "annotations": {"a": "b"}},
    "affinity": {
        "nodeAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": {
                "nodeSelectorTerms": [{"matchExpressions": [{"key": "a", "operator": "Exists"}]}]
            }
        }
    },
    "topologySpreadConstraints": [
        {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}
    ],
    "securityContext": {"readOnlyRootFilesystem": False},
    "extraEnvFrom": [{"configMapRef": {"name": "a"}}],
    "storage": {"className": "fast"},
    "service": {"type": "LoadBalancer", "annotations": {"a": "b"}},
    "nodeSelector": {"a": "b"},
    "tolerations": [{"operator": "Exists"}],
    "priorityClassName": "high",
    "podAnnotations": {"a": "b"},
    "podLabels": {"a": "b"},
    "removedNodes": [2],
    "backupClaim": "shared",
    "extraEnv": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "a", "key": "b"}}}],
    "extraVolumes": [{"name": "backups", "persistentVolumeClaim": {"claimName": "backups"}}],
    "extraVolumeMounts": [{"name": "backups", "mountPath": "/backups"}],
}


def main() -> None:
    binary = Path(os.environ["BRAMA_BIN"])
    network = Network()
    with step("helm lint, and refused values"):
        check_templates()
    with step("kube-apiserver accepts the chart"):
        api = ControlPlane()
        check_usual_values()
        check_proxy()
        check_pause()
        check_secrets_per_pod()
        check_trusted_network()
    with step("kube-apiserver accepts the sidecar"):
        check_sidecar()
    cluster = Cluster(Kubelet(api, network, Image.of_binary(binary)))
    for name, check in [
        ("install", cluster.install),
        ("changes that lose the majority", cluster.refuse_changes),
        ("rolling restart", cluster.restart),
        ("ServiceMonitor", cluster.monitor),
    ]:
        with step(name):
            check()
    if sys.argv[1:] != ["--all"]:
        return
    for name, check in [
        ("upgrade", cluster.upgrade),
        ("default policy and limits", cluster.configure),
        ("renew certificates", cluster.renew_certificates),
        ("learners", cluster.add_and_remove_learner),
        ("evictions", cluster.evict),
        ("probes without a majority", cluster.lose_majority),
        ("lost volumes", cluster.lose_volumes),
        ("backups", cluster.back_up),
        ("recover and restore", cluster.recover_and_restore),
        ("add voters", cluster.add_voters),
        ("remove voters", cluster.remove_voters),
        ("certificates of cert-manager", cluster.use_cert_manager),
        ("one node without TLS", cluster.install_plain),
        ("an assigned user id", cluster.install_with_assigned_user),
    ]:
        with step(name):
            check()
    cluster.page.expect_all_taken()


def check_templates() -> None:
    run("helm", "lint", "--strict", CHART, NO_BACKUPS)
    # The debug build has a remark after its version.
    version = run("brama", "--version").split()[1].rstrip(",")
    expect(f'appVersion: "{version}"' in (CHART / "Chart.yaml").read_text(), f"appVersion is not {version}")
    for values, problem in [
        ("voters=2", "voters"),
        ("voter=3", "voter"),
        ("backupClaim=", "withoutBackups=true"),
        ("nodeIds.brama-1=3", "both have the node id 3"),
        ("nodeIds.brama-7=8", "nodeIds names brama-7"),
        ("voters=1,nodeIds.brama-0=2", "the only voter"),
        ("image.digest=latest", "digest"),
        ("fullnameOverride=Brama", "fullnameOverride"),
        ("serviceAccountName=a,serviceAccount.name=b", "set only one"),
        ("httpsProxySecret.name=a,config.webhooks.https_proxy=http://b:1", "set only one"),
        ("config.node.id=1", "config.node.id cannot be set"),
        ("extraEnv[0].name=BRAMA_NODE__ID", "extraEnv cannot set BRAMA_NODE__ID"),
    ]:
        result = attempt("helm", "template", "brama", CHART, "--set=backupClaim=a", "--set", values)
        expect(result.returncode != 0 and problem in result.stderr, f"{values}: {result.stderr}")
    template = ["helm", "template", "brama", str(CHART)]
    for flags, rule in [
        ([NO_BACKUPS], "required"),
        ([NO_BACKUPS, "--set=antiAffinity=preferred"], "preferred"),
        (["--is-upgrade"], "preferred"),
    ]:
        expect(f"{rule}DuringScheduling" in run(*template, *flags), f"{flags}: not {rule}")
    on_openshift = [*template, NO_BACKUPS, "--api-versions=security.openshift.io/v1"]
    expect("65532" not in run(*on_openshift), "OpenShift would refuse the ids")
    expect("fsGroup: 7" in run(*on_openshift, "--set=podSecurityContext.fsGroup=7"), "an own id is dropped")


def render(values: dict[str, Any]) -> dict[str, Any]:
    """The objects of the release `all` as kube-apiserver accepts them, by `KIND/NAME`."""
    (WORK / "all.json").write_text(json.dumps(values))
    create = "kubectl create --dry-run=server -o jsonpath='{@}{\"\\n\"}' -f -"
    template = f"helm template all {CHART} {NO_BACKUPS} -f all.json"
    objects = map(json.loads, shell(f"{template} | {create}").splitlines())
    return {f"{each['kind']}/{each['metadata']['name']}": each for each in objects}


def check_usual_values() -> None:
    objects = render(ALL_VALUES)
    expect("ServiceAccount/all-brama" in objects, str(objects.keys()))
    for name, each in objects.items():
        labels = each["metadata"]["labels"]
        expect((labels["team"], labels["app.kubernetes.io/name"]) == ("sre", "brama"), name)
    for name in ["all-brama", "all-brama-learner"]:
        spec = objects[f"StatefulSet/{name}"]["spec"]
        labels, pod = spec["template"]["metadata"]["labels"], spec["template"]["spec"]
        [container] = pod["containers"]
        expect((labels["team"], labels["a"]) == ("sre", "b"), str(labels))
        expect(pod["serviceAccountName"] == "all-brama", str(pod))
        expect(pod["affinity"].keys() == {"nodeAffinity", "podAntiAffinity"}, str(pod))
        expect(pod["topologySpreadConstraints"][0]["labelSelector"] == spec["selector"], str(pod))
        expect(container["image"].endswith(f"@{DIGEST}") and container["envFrom"], str(container))
        context = container["securityContext"]
        expect(context["capabilities"] and not context["readOnlyRootFilesystem"], str(context))
    own = {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "rack"}]}
    objects = render(
        {"fullnameOverride": "fuse", "serviceAccountName": "own", "affinity": {"podAntiAffinity": own}}
    )
    pod = objects["StatefulSet/fuse"]["spec"]["template"]["spec"]
    expect((pod["serviceAccountName"], pod["affinity"]) == ("own", {"podAntiAffinity": own}), str(pod))
    expect("fuse-1.fuse-nodes." in objects["ConfigMap/fuse"]["data"]["fuse-0.toml"], str(objects))
    expect(not any(name.startswith(("Secret", "ServiceAccount")) for name in objects), str(objects))
    # `--reuse-values` gives the templates none of the values that are new in this version.
    absent = dict.fromkeys(["serviceAccount", "httpsProxySecret", "affinity", "commonLabels"])
    expect("StatefulSet/all-fuse" in render({"nameOverride": "fuse", **absent}), "nameOverride")


def check_proxy() -> None:
    def proxy_of(objects: dict[str, Any]) -> tuple[Any, Any]:
        template = objects["StatefulSet/all-brama"]["spec"]["template"]
        env = template["spec"]["containers"][0]["env"]
        [variable] = [each for each in env if each["name"] == "BRAMA_WEBHOOKS__HTTPS_PROXY"]
        source = variable.get("value") or variable["valueFrom"]["secretKeyRef"]
        return source, template["metadata"].get("annotations")

    def with_proxy(url: str) -> dict[str, Any]:
        return render({"config": {"webhooks": {"https_proxy": url}}})

    objects = with_proxy(PROXY)
    source, annotations = proxy_of(objects)
    stored = objects.pop(f"Secret/{source['name']}")["data"][source["key"]]
    expect(base64.b64decode(stored).decode() == PROXY, stored)
    expect("hunter2" not in json.dumps(objects), "the password is outside of the Secret")
    expect(proxy_of(with_proxy(PROXY))[1] == annotations, "each upgrade would restart the pods")
    changed = proxy_of(with_proxy(PROXY.replace("hunter2", "hunter3")))[1]
    expect(changed != annotations, "a new password would restart no pod")
    plain = "http://proxy.example:3128"
    expect(proxy_of(with_proxy(plain)) == (plain, None), "a proxy without a password has moved")
    own = {"name": "own", "key": "url"}
    expect(proxy_of(render({"httpsProxySecret": own})) == (own, None), "an own Secret is not used")


def voter_pod(values: dict[str, Any]) -> Any:
    return render(values)["StatefulSet/all-brama"]["spec"]["template"]["spec"]


def check_pause() -> None:
    def pause(*flags: str) -> list[str]:
        text = run("helm", "template", "brama", CHART, NO_BACKUPS, *flags)
        return re.findall(r"(?:GracePeriodSeconds: |sleep: \{seconds: )(\d+)", text)

    for flags, wanted in [
        ("--kube-version=1.30.0-gke.1", ["35", "5"]),
        ("--kube-version=1.30.0 --set=preStopSeconds=null", ["35", "5"]),
        ("--kube-version=1.30.0 --set=preStopSeconds=40", ["70", "40"]),
        ("--kube-version=1.30.0 --set=preStopSeconds=0", ["30"]),
        ("--kube-version=1.29.9", ["30"]),
    ]:
        found = pause(*flags.split())
        expect(found == wanted, f"{flags}: {found}")


def check_secrets_per_pod() -> None:
    def ca_file(pod: Any) -> set[str]:
        env = pod["containers"][0]["env"]
        return {each["value"] for each in env if each["name"] in ("BRAMA_CA", "BRAMA_SECURITY__CA_FILE")}

    values = {"tls": {"secretPerPod": True}}
    pod = voter_pod(values)
    grown = voter_pod({**values, "voters": 7, "learners": 32, "nodeIds": {"all-brama-1": 9}})
    expect(pod == grown, "a new pod or id would restart the voters")
    expect(ca_file(pod) == {"/etc/brama/tls/$(POD_NAME).ca.crt"}, str(pod))
    shared = voter_pod({"tls": {"secretPerPod": True, "secretName": "trust"}})
    expect(ca_file(shared) == {"/etc/brama/tls/ca.crt"}, str(shared))


def check_trusted_network() -> None:
    for has_tls, wanted in [(True, []), (False, [{"name": "BRAMA_TRUSTED_NETWORK", "value": "true"}])]:
        objects = render({"tls": {"enabled": has_tls}, "learners": 1})
        for name in ["all-brama", "all-brama-learner"]:
            [container] = objects[f"StatefulSet/{name}"]["spec"]["template"]["spec"]["containers"]
            found = [each for each in container["env"] if "TRUSTED_NETWORK" in each["name"]]
            expect(found == wanted, f"{name}: {found}")
        files = json.dumps(objects["ConfigMap/all-brama"])
        expect("trusted_network" not in files, "a pod of the last release would exit on the key")


def check_sidecar() -> None:
    """The sidecar's manifest has no unknown field, and suits a restricted namespace."""
    [manifest] = re.findall(r"```yaml\n(.*?)```", (PROJECT / "examples/proxy/README.md").read_text(), re.S)
    (WORK / "sidecar.yaml").write_text(manifest)
    create = "kubectl create --dry-run=server --validate=strict -o json -f"
    template = json.loads(shell(f"{create} sidecar.yaml"))["spec"]["template"]
    # Only a pod must meet the namespace's rules.
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "checkout"}, "spec": template["spec"]}
    (WORK / "sidecar.json").write_text(json.dumps(pod))
    [sidecar] = json.loads(shell(f"{create} sidecar.json"))["spec"]["initContainers"]
    expect(sidecar["restartPolicy"] == "Always", str(sidecar))


def expect_refused(command: str, problem: str) -> None:
    result = attempt("bash", "-c", KUBECTL + command)
    expect(result.returncode != 0 and problem in result.stderr, f"{command}: {result.stderr}")


def sh(script: str) -> str:
    return shell(KUBECTL + script)


class Cluster:
    """The release `brama`. Each check continues with what the one before has left."""

    def __init__(self, kubelet: Kubelet) -> None:
        self.kubelet = kubelet
        self.page = Page("operate/kubernetes.md")
        self.client: list[str] = []
        self.written: set[str] = set()
        self.names = (f"circuit{number}" for number in itertools.count())
        self.upgrade_commands = ""
        Path("packaging").symlink_to(PROJECT / "packaging")

    def install(self) -> None:
        claim, install, create_token = self.page.take("Install")
        notes = sh(claim + install)
        self.expect_members(voters={1, 2, 3})
        sh(create_token)
        [endpoints] = re.findall(r"\S+:7401,\S+", notes)
        self.client = ["--endpoints", endpoints, "--ca=ca.crt", "--token-file=admin.token", "--timeout=60s"]
        for pod in VOTERS:
            served_certificate(pod)
        expect(not self.kubelet.exits, f"nodes have ended: {self.kubelet.exits}")

    def refuse_changes(self) -> None:
        for values, problem in [
            ("voters=1", "removedNodes={2,3}"),
            ("voters=1,removedNodes={3}", "stops the nodes 2,"),
            ("voters=1,maintenance=true", "stops the nodes 2, 3"),
            ("nodeIds.brama-0=4,nodeIds.brama-1=5", "replaces the nodes 1, 2 at once"),
            ("dataDir=other", "also set maintenance=true"),
            ("clusterName=other", "clusterName cannot change"),
            ("fullnameOverride=other", "fullnameOverride cannot change"),
            ("fullnameOverride=brama,nameOverride=other", "fullnameOverride cannot change"),
            ("clusterDomain=local", "clusterDomain cannot change"),
            ("tls.enabled=false", "config.security.mode=migrate"),
        ]:
            expect_refused(f"{UPGRADE} --set '{values}'", problem)
        expect_refused(f"helm template brama {CHART} --dry-run=server --set voters=1", "stops the nodes")
        upgraded = sh(f"{UPGRADE} --dry-run=server --set 'voters=1,removedNodes={{2,3}}'")
        expect("requiredDuringScheduling" in upgraded, "an upgrade has changed the affinity")

    def configure(self) -> None:
        with self.writing(restarts=[]):
            sh(*self.page.take("Change the default policy or the limits"))
        limits = sh("kubectl exec brama-1 -- brama cluster limits --json")
        expect("500000" in limits, limits)

    def restart(self) -> None:
        restart, self.upgrade_commands = self.page.take("Restart and upgrade")
        with self.writing(restarts=VOTERS):
            sh(restart)

    def monitor(self) -> None:
        addons.define("monitoring.coreos.com", "ServiceMonitor")
        sh(*self.page.take("Monitor with the Prometheus Operator"))
        pages = addons.scrape("brama")
        wanted = {(job, pod) for job in ("brama", "brama-circuits") for pod in VOTERS}
        expect(sorted(target for target, _ in pages) == sorted(wanted), f"targets: {dict(pages).keys()}")
        for (job, _), text in pages:
            metric = "brama_ready" if job == "brama" else "brama_circuit_condition"
            expect(metric in text, f"{job} lacks {metric}")

    def use_cert_manager(self) -> None:
        addons.define("cert-manager.io", "Issuer", "Certificate")
        create, switch = self.page.take("Use cert-manager")
        sh(create)
        for _ in ("switch", "renew"):
            old = {served_certificate(pod) for pod in VOTERS}
            addons.issue_certificates()
            with self.writing(restarts=VOTERS if switch else []):
                sh(switch)
                wait_for("new certificates", partial(has_new_certificates, old))
            switch = ""
        self.expect_members(voters={1, 2, 3})

    def upgrade(self) -> None:
        with self.writing(restarts=VOTERS):
            sh(self.upgrade_commands)
        settings = sh("kubectl exec brama-0 -- brama config show")
        expect(re.search(r"history.max_bytes +4294967296", settings), settings)

    def renew_certificates(self) -> None:
        old = {served_certificate(pod) for pod in VOTERS}
        with self.writing(restarts=[]):
            sh(*self.page.take("Renew certificates"))
            wait_for("new certificates", partial(has_new_certificates, old))

    def add_and_remove_learner(self) -> None:
        add, remove = self.page.take("Add learners")
        with self.writing(restarts=[]):
            sh(add)
        self.expect_members(voters={1, 2, 3}, learners={101})
        self.expect_circuits("brama-learner-0")
        sh(remove)
        self.expect_members(voters={1, 2, 3})

    def evict(self) -> None:
        def allows_eviction() -> bool:
            eviction = {
                "apiVersion": "policy/v1",
                "kind": "Eviction",
                "metadata": {"name": "brama-0"},
                "deleteOptions": {"dryRun": ["All"]},
            }
            try:
                return self.kubelet.api.call("POST", f"{CORE}/pods/brama-0/eviction", eviction) is not None
            except CheckError as error:
                expect("disruption budget" in str(error), str(error))
                return False

        wait_for("an allowed eviction", allows_eviction)
        with self.paused("brama-1"):
            wait_for("a refused eviction", lambda: not allows_eviction())

    def lose_majority(self) -> None:
        last = self.kubelet.pods["brama-0"]
        with self.paused("brama-1"), self.paused("brama-2"):
            wait_for("a pod that is not ready", lambda: not last.is_ready)
            expect(last.probe("livenessProbe"), "Kubernetes would restart a node without a majority")

    def lose_volumes(self) -> None:
        [replace] = self.page.take("Replace a pod whose volume is lost")
        commands = replace.partition("\n")[2]
        # brama-0 has created the cluster.
        for name, script, voters in [
            ("brama-1", replace, {1, 4, 3}),
            ("brama-0", f"pod=brama-0 old=1 new=5 healthy=brama-1\n{commands}", {5, 4, 3}),
        ]:
            with self.writing(restarts=[], damaged=name):
                self.lose_volume(name)
                self.expect_refusal(name)
                sh(script)
            self.expect_members(voters)
        expect_refused(f"{UPGRADE} --set nodeIds=null", "Keep nodeIds.brama-0=5")
        with self.writing(restarts=VOTERS):
            sh("kubectl rollout restart statefulset/brama; kubectl rollout status statefulset/brama")

    def lose_volume(self, name: str) -> None:
        pod = self.kubelet.pods[name]
        with self.paused(name):
            shutil.rmtree(pod.folders["data"] / "data")
            assert pod.process
            pod.process.kill()

    def expect_refusal(self, name: str) -> None:
        wait_for("the node's advice", lambda: "cluster remove" in (WORK / f"{name}.log").read_text())
        expect(not self.kubelet.pods[name].probe("readinessProbe"), "a node without its data is ready")

    def back_up(self) -> None:
        [once] = self.page.take("Back up")
        sh(once)
        good = Path("brama.backup").read_bytes()
        expect_refused(once.replace("backup - |", "backup - --from /missing |"), "/missing")
        expect(Path("brama.backup").read_bytes() == good, "a failed backup has destroyed the last one")
        sh("kubectl exec brama-2 -- brama register regular")
        schedule, copy = self.page.take("Back up regularly")
        # A node that finds no backup of its own writes one when it starts.
        for backup in self.kubelet.pods["brama-0"].folders["backup-claim"].glob("*.backup"):
            backup.unlink()
        sh(schedule)
        listing = copy.splitlines()[0]
        wait_for("a backup of each node", lambda: sh(listing).count(".backup") == len(VOTERS))
        sh(copy)
        expect("regular" in run("brama", "inspect", "newest.backup"), "the copy lacks a circuit")

    def recover_and_restore(self) -> None:
        steps = self.page.take("Restore, or recover from a lost majority")
        stop, recover, from_folder, from_file, empty, start, discard = steps

        def begin_again(folder: str, script: str, names: set[str]) -> None:
            sh(stop.replace("data2", folder) + script + start)
            self.expect_members(voters={1, 2, 3})
            listed = sh("kubectl exec brama-1 -- brama list")
            expect(set(re.findall("regular|newer", listed)) == names, f"{script}: {listed}")
            if script != empty:
                run("brama", "list", *self.client)
                for pod in VOTERS:
                    self.expect_circuits(pod)

        # The first restore finds the backups of one cluster only.
        sh("kubectl exec brama-2 -- brama register newer")
        for name in ("brama-0", "brama-1"):
            self.lose_volume(name)
        begin_again("data2", from_folder, {"regular"})
        begin_again("data3", recover, {"regular", "newer"})
        sh(discard)
        expect(not (self.kubelet.pods["brama-2"].folders["data"] / "data").exists(), "old data is left")
        expect_refused("kubectl exec brama-2 -- brama discard /var/lib/brama/data3 --yes", "data3")

        # All volumes are lost, and Kubernetes starts the pods again.
        (WORK / "brama-0.log").write_text("")
        sh("kubectl delete pvc data-brama-{0,1,2} --wait=false; kubectl delete pod brama-{0,1,2}")
        wait_for("a node that waits", lambda: "--empty" in (WORK / "brama-0.log").read_text())
        expect(not self.kubelet.pods["brama-0"].probe("readinessProbe"), "an empty cluster is ready")
        begin_again("data4", empty, set())
        begin_again("data5", from_file, set())

    def add_voters(self) -> None:
        with self.writing(restarts=[]):
            sh(*self.page.take("Add voters"))
        self.expect_members(voters={1, 2, 3, 11, 12})
        self.expect_circuits("brama-4")

    def remove_voters(self) -> None:
        expect_refused(f"{UPGRADE} --set voters=1,nodeIds=null", "stops the nodes")
        sh(f"{UPGRADE} --dry-run=server --set voters=3,nodeIds=null")
        sh(*self.page.take("Remove voters"))
        self.expect_members(voters={1, 2, 3})

    def install_with_assigned_user(self) -> None:
        [flag] = re.findall(
            r"--set podSecurityContext\S+", (PROJECT / "docs/operate/kubernetes.md").read_text()
        )
        values = "tls.secretName=brama-tls,config.backup.dir=/var/lib/brama/backups"
        variable = "extraEnv[0].name=BRAMA_BACKUP__KEEP,extraEnv[0].value=17"
        notes = sh(f"helm install any {CHART} {flag} --set {values} --set-string '{variable}'")
        expect("WARNING: the backups are on the data volumes" in notes, notes)
        settings = sh("""kubectl rollout status statefulset/any-brama
            kubectl exec any-brama-0 -- brama register any
            kubectl exec any-brama-1 -- brama backup - | brama backup any.backup --from -
            kubectl exec any-brama-0 -- brama config show""")
        expect(re.search(r"backup.keep +17", settings), settings)
        owner = (self.kubelet.pods["any-brama-0"].folders["data"] / "data").stat().st_uid
        expect(owner == ASSIGNED["runAsUser"], f"the node runs as {owner}")

    def install_plain(self) -> None:
        sh(f"""helm install plain {CHART} --set voters=1,tls.enabled=false {NO_BACKUPS}
            kubectl rollout status statefulset/plain-brama
            kubectl exec plain-brama-0 -- brama register plain""")

    @contextlib.contextmanager
    def paused(self, name: str) -> Iterator[None]:
        process = self.kubelet.pods[name].process
        assert process
        process.send_signal(signal.SIGSTOP)
        yield
        process.send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def writing(self, restarts: list[str], damaged: str = "") -> Iterator[None]:
        """Writes meanwhile. No write may fail or get lost, and only `restarts` stop, in order."""
        done = threading.Event()

        def write() -> None:
            for name in self.names:
                run("brama", "register", name, "--if-exists=keep", *self.client)
                self.written.add(name)
                if done.wait(0.2):
                    return

        wait_for("ready pods", lambda: all(self.kubelet.pods[name].is_ready for name in VOTERS))
        self.kubelet.exits.clear()
        with ThreadPoolExecutor() as threads:
            writer = threads.submit(write)
            try:
                yield
            finally:
                done.set()
            writer.result()
        exits = [(name, code) for name, code in self.kubelet.exits if name != damaged]
        expect(exits == [(name, 0) for name in reversed(restarts)], f"these nodes have ended: {exits}")
        for pod in VOTERS:
            self.expect_circuits(pod)

    def expect_circuits(self, pod: str) -> None:
        listed = sh(f"kubectl exec {pod} -- brama list --json")
        missing = self.written - set(re.findall(r"circuit\d+", listed))
        expect(not missing, f"{pod} lacks {missing}")

    def expect_members(self, voters: set[int], learners: set[int] | None = None) -> None:
        def members() -> dict[int, bool]:
            status = attempt("bash", "-c", f"{KUBECTL}kubectl exec brama-0 -- brama cluster status --json")
            # It fails while there is no leader.
            listed = json.loads(status.stdout)["members"] if status.returncode == 0 else []
            return {member["node_id"]: member["voter"] for member in listed}

        wanted = dict.fromkeys(voters, True) | dict.fromkeys(learners or (), False)
        wait_for(f"the members {wanted}", lambda: members() == wanted)


def has_new_certificates(old: set[bytes | None]) -> bool:
    return old.isdisjoint(map(served_certificate, VOTERS))


def served_certificate(pod: str) -> bytes | None:
    """Also verifies chain and host name, as clients in other languages do."""
    host, tls = f"{pod}.{DOMAIN}", ssl.create_default_context(cafile="ca.crt")
    with socket.create_connection((host, 7401), 60) as tcp, tls.wrap_socket(tcp, server_hostname=host) as it:
        return it.getpeercert(binary_form=True)


if __name__ == "__main__":
    main()

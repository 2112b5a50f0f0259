"""The page's units and manifest. These checks take the place of systemd and of the kubelet."""

import json
import os
import shutil
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from conformance.expect import PATIENCE, until
from conformance.ports import HOST

from .file import page_file
from .load import Load
from .page import example
from .programs import bank
from .proxy import FileProxy, Proxy, send
from .stage import Stage, run
from .upstream import Request, Response

# Kubernetes gives these to each pod beside the Service of the chart.
SERVICE_LINKS = {"BRAMA_PORT": f"tcp://{HOST}:7401", "BRAMA_SERVICE_HOST": HOST, "BRAMA_SERVICE_PORT": "7401"}


def check_unit(stage: Stage) -> None:
    service, sockets = example("ini", "[Service]"), example("ini", "[Socket]")
    folder = stage.folder / "systemd"
    folder.mkdir()
    (folder / "brama-proxy.socket").write_text(sockets)
    (folder / "brama-proxy.service").write_text(service.replace("/usr/bin/brama", os.environ["BRAMA_BIN"]))
    # Without this flag, an unknown key is only a warning.
    run("systemd-analyze", "verify", "--recursive-errors=no", *map(str, folder.iterdir()))

    def values(key: str) -> list[str]:
        units = (service + sockets).replace("/etc/checkout", str(stage.folder))
        lines = [line.partition("=") for line in units.splitlines()]
        return [word for name, _, value in lines if name == key for word in value.split()]

    may_end = threading.Event()

    def events() -> Iterator[bytes]:
        yield b"first"
        may_end.wait(PATIENCE)
        yield b"last"

    upstream = stage.upstream(lambda it: Response(200, events()) if it.target == "/events" else bank(it))
    listeners = {
        address: stage.owner.enter_context(socket.create_server((address.split(":")[0], 0)))
        for address in values("ListenStream")
    }
    addresses = {address: "{}:{}".format(*it.getsockname()) for address, it in listeners.items()}
    _, *command, path = values("ExecStart")
    assert command == ["proxy", "--config"]
    Path(path).write_text(page_file("systemd", upstream, addresses))
    port = listeners["127.0.0.1:8401"].getsockname()[1]

    systemd = stage.owner.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
    systemd.bind(str(folder / "notify"))
    systemd.settimeout(PATIENCE)
    variables = dict(variable.split("=") for variable in values("Environment"))
    assert "BRAMA_ENDPOINTS" in variables
    variables |= {"BRAMA_ENDPOINTS": stage.variables["BRAMA_ENDPOINTS"], **stage.system}
    variables["NOTIFY_SOCKET"] = systemd.getsockname()

    def start() -> FileProxy:
        proxy = FileProxy(stage.owner, Path(path), variables, list(listeners.values()))
        assert b"READY=1" in systemd.recv(4096).splitlines()
        until(proxy.is_connected)
        return proxy

    old = start()
    with closing(HTTPConnection(HOST, port, timeout=PATIENCE)) as reader, Load(port, [False] * 2) as load:
        reader.request("GET", "/events")
        stream = reader.getresponse()
        assert stream.read(5) == b"first"
        old.process.terminate()
        assert b"STOPPING=1" in systemd.recv(4096).splitlines()
        load.await_more(20)
        may_end.set()
        assert stream.read() == b"last"
        assert old.process.wait(PATIENCE) == 0
        start()
        load.await_more(20)
    until(lambda: stage.status("payments", "systemd")["circuit"]["totals"]["successes"], load.calls + 1)


def check_manifest(stage: Stage) -> None:
    to_json = "puts JSON.dump(YAML.safe_load(STDIN.read, aliases: true))"
    pod = json.loads(run("ruby", "-rjson", "-ryaml", "-e", to_json, stdin=example("yaml")))["spec"][
        "template"
    ]
    [sidecar] = pod["spec"]["initContainers"]
    assert sidecar["restartPolicy"] == "Always"

    folder, [mount] = stage.folder / "secret", sidecar["volumeMounts"]
    folder.mkdir()
    for key, source in {"ca.crt": stage.folder / "ca.crt", "token": stage.token}.items():
        shutil.copyfile(source, folder / key)
        (folder / key).chmod(0o644)
    variables = {it["name"]: it["value"].replace(mount["mountPath"], str(folder)) for it in sidecar["env"]}
    assert " " not in variables["BRAMA_ENDPOINTS"]
    probes = [sidecar[kind]["httpGet"] for kind in ("startupProbe", "livenessProbe")]
    assert all(f"--admin-listen=0.0.0.0:{probe['port']}" in sidecar["args"] for probe in probes)
    paths = [probe["path"] for probe in probes]
    check_command(stage, "kubernetes", sidecar["args"], variables | SERVICE_LINKS, paths)


def check_command(
    stage: Stage, scope: str, arguments: list[str], variables: dict[str, str], probes: list[str]
) -> None:
    """A request that runs at SIGTERM is answered and reported."""
    may_answer = threading.Event()

    def slow_bank(request: Request) -> Response:
        may_answer.wait(PATIENCE)
        return bank(request)

    upstream = stage.upstream(slow_bank)
    assert "BRAMA_ENDPOINTS" in variables
    local = {"BRAMA_ENDPOINTS": stage.variables["BRAMA_ENDPOINTS"], **stage.system}
    proxy = Proxy(stage.owner, [*arguments, "--scope", scope], upstream.url, variables | local)
    with ThreadPoolExecutor() as application:
        charge = application.submit(send, proxy.port, "/v1/charges", "amount=500")
        until(lambda: len(upstream.requests), 1)
        proxy.process.terminate()
        until(lambda: listens(proxy.port), False)
        assert all(send(proxy.admin_port, path)[0].status == 200 for path in probes)
        may_answer.set()
        assert charge.result()[0].status == 200
    assert proxy.process.wait(PATIENCE) == 0
    assert stage.status("payments", scope)["circuit"]["totals"]["successes"] == 1


def listens(port: int) -> bool:
    with socket.socket() as trial:
        return trial.connect_ex((HOST, port)) == 0

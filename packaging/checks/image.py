"""Checks the container image and compose.yaml, without a container engine."""

import json
import os
import shlex
import subprocess
from pathlib import Path

from containers import GATEWAY, Container, Image, Mount, Network
from control_plane import Json
from support import DEADLINE, WORK, Page, attempt, expect, run, shell, start, step, wait_for

BUILDAH = ["buildah", f"--root={WORK}/storage", f"--runroot={WORK}/run", "--storage-driver=vfs"]
# The commands of `docker compose` that reach into a running container.
DOCKER = """docker() {
  [ "$1" = compose ] || return
  case $2 in
    exec) if [ "$3" = -T ]; then shift; fi; sh "$TMPDIR/exec/$3" "${@:4}" ;;
    cp) cp "$TMPDIR/services/${3/:/}" "$4" ;;
    *) return 1 ;;
  esac
}
"""


def check(network: Network, page: Page) -> None:
    with step("the root folder of the image runs a node"):
        load, example = page.take("Container image")
        name, image, command = unpack(shlex.split(load, comments=True)[-1])
        expect(load.rstrip().endswith(name), f"the image is {name}")
        check_one_node(network, image, command)
    with step("a node without [security] serves a network only if that is trusted"):
        check_trusted_network(network, image, name, example)
    with step("the root folder of the image runs the proxy"):
        check_proxy(network, image)
    with step("compose.yaml"):
        check_compose(network, page, name, image)


def unpack(archive: str) -> tuple[str, Image, list[str]]:
    """Returns the name of the image, the image, and its default command."""
    [manifest] = json.loads(run("tar", "-xOf", archive, "manifest.json"))
    config = json.loads(run("tar", "-xOf", archive, manifest["Config"]))["config"]
    container = run(*BUILDAH, "from", "--quiet", f"docker-archive:{archive}").strip()
    root = Path(run(*BUILDAH, "mount", container).strip())
    env = dict(variable.split("=", 1) for variable in config["Env"])
    image = Image(root, config["User"], config["Entrypoint"], env)
    return manifest["RepoTags"][0].removeprefix("docker.io/library/"), image, config["Cmd"]


def named_volume(image: Image, name: str, inside: str) -> Path:
    """As in Docker, a new volume gets the owner of the image's folder."""
    folder = WORK / "volumes" / name
    if not folder.exists():
        folder.mkdir(parents=True)
        original = (image.root / inside.lstrip("/")).stat()
        os.chown(folder, original.st_uid, original.st_gid)
    return folder


def stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    expect(process.wait(DEADLINE) == 0, f"exit code {process.returncode} after SIGTERM")


def check_one_node(network: Network, image: Image, command: list[str]) -> None:
    env = {
        "BRAMA_NODE__ID": "1",
        "BRAMA_NODE__DATA_DIR": "/var/lib/brama/data",
        "BRAMA_CLUSTER__MEMBERS": "1=127.0.0.1:7411",
    }
    volume = Mount("/var/lib/brama", named_volume(image, "one", "/var/lib/brama"), True)
    container = Container(network, image, image.user, env, [volume])
    node = container.start("one", image.entrypoint + command)
    register = [*container.enter, "brama", "register", "one", "--if-exists=keep"]
    wait_for("a write", lambda: attempt(*register).returncode == 0)
    stop(node)


def check_trusted_network(network: Network, image: Image, name: str, example: str) -> None:
    words = shlex.split(example.replace("\\\n", ""))
    command = image.entrypoint + words[words.index(name) + 1 :]
    variable, value = words[words.index("--env") + 1].split("=")
    volume = Mount("/var/lib/brama", named_volume(image, "trusted", "/var/lib/brama"), True)
    refused = attempt(*Container(network, image, image.user, {}, [volume]).enter, *command)
    expect(refused.returncode == 2 and "brama init" in refused.stderr, str(refused))
    container = Container(network, image, image.user, {variable: value}, [volume])
    node = container.start("trusted", command)
    register = ["brama", "register", "one", "--if-exists=keep", f"--endpoints={container.host.address}:7401"]
    wait_for("a write from outside", lambda: attempt(*register).returncode == 0)
    stop(node)


def check_proxy(network: Network, image: Image) -> None:
    """The proxy forwards a request while its cluster is unreachable."""
    (WORK / "upstream").mkdir()
    (WORK / "upstream/hello").write_text("from the upstream")
    upstream = start(
        "upstream", "python3", "-m", "http.server", "8080", "-b", GATEWAY, "-d", f"{WORK}/upstream"
    )
    variables = {"BRAMA_ENDPOINTS": "127.0.0.1:7401", "BRAMA_TIMEOUT": "5s"}
    container = Container(network, image, image.user, variables, [])
    address = f"{container.host.address}:8401"
    flags = f"proxy files --listen {address} --allow-remote --upstream http://{GATEWAY}:8080 --timeout 30s"
    proxy = container.start("proxy", image.entrypoint + flags.split())
    request = ["curl", "--silent", "--noproxy", "*", f"http://{address}/hello"]
    wait_for("the upstream's response", lambda: attempt(*request).stdout == "from the upstream")
    stop(proxy)
    upstream.terminate()
    upstream.wait(DEADLINE)


def check_compose(network: Network, page: Page, image_name: str, image: Image) -> None:
    config = json.loads(run("docker-compose", "--profile=init", "config", "--format=json"))
    services: Json = config["services"]
    containers: dict[str, Container] = {}
    (WORK / "services").mkdir()
    for name, service in services.items():
        expect(service["image"] == image_name, f"{name} has the image {service['image']}")
        mounts = [
            Mount(it["target"], named_volume(image, it["source"], it["target"]), not it.get("read_only"))
            for it in service["volumes"]
        ]
        containers[name] = Container(network, image, image.user, service.get("environment", {}), mounts)
        (WORK / "services" / name).symlink_to(containers[name].root)
    network.publish({name: container.host.address for name, container in containers.items()})

    first_start, use = page.take("Compose")
    init, up, status = (shlex.split(line, comments=True) for line in first_start.splitlines())
    expect(init[:-1] == ["docker", "compose", "run", "--rm"], f"unknown command {init}")
    run(*containers[init[-1]].enter, *image.entrypoint, *services[init[-1]]["command"])
    expect(up == ["docker", "compose", "up", "--wait"], f"unknown command {up}")
    nodes = {name: service for name, service in services.items() if "profiles" not in service}
    processes = [containers[name].start(name, image.entrypoint + it["command"]) for name, it in nodes.items()]
    tests = [containers[name].enter + it["healthcheck"]["test"][1:] for name, it in nodes.items()]
    wait_for("healthy services", lambda: all(attempt(*test).returncode == 0 for test in tests))
    members = shell(DOCKER + shlex.join(status))
    expect(all(f"{name}:7411" in members for name in nodes), members)

    # Ports are not forwarded here.
    endpoints = [f"{containers[name].host.address}:{it['ports'][0]['target']}" for name, it in nodes.items()]
    shell(f"{DOCKER}export BRAMA_ENDPOINTS={','.join(endpoints)} BRAMA_TIMEOUT=60s\n{use}")
    for process in processes:
        stop(process)

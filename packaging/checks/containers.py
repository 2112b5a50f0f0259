"""Runs programs like containers, without an engine: each has its root folder, user and address."""

import itertools
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

from support import WORK, attempt, expect, run, start, wait_for

GATEWAY = "10.99.0.1"
# The machine of a check can be very slow.
PATIENCE = {
    "BRAMA_TIMEOUT": "60s",
    "BRAMA_RAFT__HEARTBEAT_INTERVAL": "400ms",
    "BRAMA_RAFT__ELECTION_TIMEOUT_MIN": "3s",
    "BRAMA_RAFT__ELECTION_TIMEOUT_MAX": "4s",
}
_numbers = itertools.count(2)


def expect_own_network() -> None:
    """The checks use fixed ports and change mounts, so they run only in the namespaces of `run`."""
    interfaces = run("ip", "-brief", "link", "show", "up")
    expect(os.getpid() == 1 and not interfaces, "start this check with packaging/checks/run")


@dataclass
class Host:
    """A network namespace."""

    name: str
    address: str

    def unplug(self) -> None:
        run("ip", "link", "delete", self.name)


class Network:
    """A bridge with a name server, which this process uses, too."""

    def __init__(self) -> None:
        expect_own_network()
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "bridge0", "address", "02:00:00:00:00:01", "up", "type", "bridge")
        run("ip", "address", "add", f"{GATEWAY}/16", "dev", "bridge0")
        Path("/run/netns").mkdir(exist_ok=True)
        run("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
        self.resolver = WORK / "resolv.conf"
        self.resolver.write_text(f"nameserver {GATEWAY}\n")
        run("mount", "--bind", self.resolver, "/etc/resolv.conf")
        self._names: dict[str, str] = {}
        self._hosts = WORK / "hosts"
        self._hosts.touch()
        flags = "--no-daemon --conf-file=/dev/null --no-resolv --no-hosts --address=/#/"
        self._server = start("dnsmasq", "dnsmasq", *flags.split(), f"--addn-hosts={self._hosts}")
        # From now on, it handles SIGHUP.
        wait_for_port(53)

    def add_host(self) -> Host:
        number = next(_numbers)
        host = Host(f"host{number}", f"10.99.{number // 200}.{number % 200 + 1}")
        run("ip", "netns", "add", host.name)
        peer = ["peer", "name", "eth0", "netns", host.name]
        run("ip", "link", "add", host.name, "master", "bridge0", "up", "type", "veth", *peer)
        run("ip", "-n", host.name, "address", "add", f"{host.address}/16", "dev", "eth0")
        for link in ("lo", "eth0"):
            run("ip", "-n", host.name, "link", "set", link, "up")
        return host

    def publish(self, names: dict[str, str]) -> None:
        """Replaces all names of the name server. The values are addresses."""
        if names != self._names:
            self._names = names
            write_whole(self._hosts, "".join(f"{ip} {name}\n" for name, ip in names.items()).encode())
            self._server.send_signal(signal.SIGHUP)


def wait_for_port(port: int) -> None:
    def is_open() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    wait_for(f"port {port}", is_open)


def write_whole(path: Path, content: bytes, mode: int = 0o644, group: int = 0) -> None:
    """Replaces a file at once."""
    new = path.with_name(".new")
    new.write_bytes(content)
    new.chmod(mode)
    os.chown(new, 0, group)
    new.replace(path)


@dataclass
class Image:
    root: Path
    user: str = "65532:65532"
    entrypoint: list[str] = field(default_factory=lambda: ["/usr/bin/brama"])
    env: dict[str, str] = field(default_factory=lambda: {"PATH": "/usr/bin"})

    @staticmethod
    def of_binary(binary: Path) -> Image:
        """An image with only this binary, and with its libraries unless it is static."""
        root = WORK / "image"
        libraries = re.findall(r"(/\S+) \(0x", attempt("ldd", binary).stdout)
        if libraries:  # The loader needs it to find those of a compiler outside /usr.
            libraries.append("/etc/ld.so.cache")
        for inside, outside in {"/usr/bin/brama": binary, **{path: Path(path) for path in libraries}}.items():
            mount_at(root, inside, outside, writable=False)
        return Image(root)


def mount_at(root: Path, inside: str, outside: Path, writable: bool) -> None:
    place = root / inside.lstrip("/")
    (place if outside.is_dir() else place.parent).mkdir(parents=True, exist_ok=True)
    if not place.exists():
        place.touch()
    run("mount", "--bind", "-o", "rw" if writable else "ro", outside, place)


@dataclass
class Mount:
    inside: str
    outside: Path
    writable: bool


class Container:
    """A read-only root folder with mounts, in which commands run as a user other than root."""

    def __init__(
        self, network: Network, image: Image, user: str, env: dict[str, str], mounts: list[Mount]
    ) -> None:
        self.host = network.add_host()
        self.root = WORK / "roots" / self.host.name
        self.root.mkdir(parents=True)
        run("mount", "--rbind", image.root, self.root)
        usual = [Mount(path, Path(path), False) for path in ("/proc", "/dev/random", "/dev/urandom")]
        usual.append(Mount("/etc/resolv.conf", network.resolver, False))
        for mount in usual + mounts:
            mount_at(self.root, mount.inside, mount.outside, mount.writable)
        if not (self.root / "dev/stdin").is_symlink():
            (self.root / "dev/stdin").symlink_to("/proc/self/fd/0")
        run("mount", "-o", "remount,bind,ro", self.root)
        uid, gid = user.split(":")
        expect(int(uid) != 0, "the container runs as root")
        variables = [f"{name}={value}" for name, value in (image.env | PATIENCE | env).items()]
        self.enter = [
            *("nsenter", f"--net=/run/netns/{self.host.name}", "env", "-i", *variables),
            *(shutil.which("unshare") or "unshare", f"--root={self.root}", "-S", uid, "-G", gid, "--"),
        ]

    def start(self, name: str, command: list[str]) -> subprocess.Popen[bytes]:
        """Starts the main process. Afterwards, the script exec/`name` runs other commands."""
        (WORK / "exec").mkdir(exist_ok=True)
        script = f'exec {shlex.join(self.enter)} "$@"\n'
        (WORK / "exec" / name).write_text(script)
        return start(name, *self.enter, *command)

"""Checks the archive and the Debian package in a clean Debian, which systemd-nspawn boots."""

import json
import re
import subprocess
from pathlib import Path

from support import DEADLINE, WORK, Page, attempt, expect, run, start, step, wait_for

NODES = ["node1", "node2", "node3"]
UNIT = "brama@node1.service"
# `systemd-analyze security` rates from 0 (safe) to 100.
MAX_EXPOSURE = 20


def check(packages: Path, base: Path, page: Page) -> None:
    [deb] = packages.glob("*.deb")
    with step("boot Debian"):
        machine = Machine(base, packages)
    with step("the archive"):
        machine.sh(*page.take("Archive"))
        machine.sh("test -s /usr/local/share/man/man1/brama-serve.1; rm /usr/local/bin/brama")
    deploy = Page("operate/deploy.md")
    [init] = deploy.take("1. Write the files of the cluster")
    _, start_node = deploy.take("3. Start the nodes")
    [install] = re.findall(r"^apt-get .*", start_node, flags=re.M)
    [look] = deploy.take("4. Check the cluster")
    look = re.sub(r",db\d\.internal:7401", "", look)
    client = "\n".join(re.findall(r"^export .*", look, flags=re.M))
    with step("install the package; systemd-analyze"):
        machine.sh(install)
        expect(not (problems := machine.sh(f"systemd-analyze verify --man=no {UNIT} 2>&1")), problems)
        machine.sh(f"systemd-analyze security --offline=true --threshold={MAX_EXPOSURE} {UNIT}")
        machine.sh("source /usr/share/bash-completion/completions/brama; complete -p brama")
    with step("three nodes with TLS"):
        # One machine has all three nodes. The unit must let them resolve its name.
        machine.sh("echo 127.0.0.1 db1.internal >> /etc/hosts")
        machine.sh(re.sub(r"db\d", "db1", init))
        for node in NODES:
            machine.sh(f"cp cluster/ca.crt cluster/{node}.{{crt,key,toml}} .")
            machine.sh(start_node.replace(install, "").replace("node=node1", f"node={node}"))
            if node == NODES[0]:
                wait_for("a waiting node", lambda: "waiting for a majority" in machine.show("StatusText"))
                wait_for("the end of its start", lambda: machine.show("ActiveState") == "active")
        machine.sh(f"systemctl start {' '.join(f'brama@{node}' for node in NODES)}")
        wait_for("a leader", lambda: machine.attempt(look).returncode == 0)
        machine.sh(f"{client}\nbrama register kept --if-exists keep --timeout 60s")
        wait_for("a backup", lambda: machine.attempt("ls /var/backups/brama/*.backup").returncode == 0)
        expect(machine.attempt("brama list --endpoints db1.internal:7401").returncode != 0, "no TLS needed")
    for name, part in [
        ("what the unit may write", check_writable_folders),
        ("reload, restart, crash and hang", check_supervision),
        ("install again", lambda machine: check_upgrade(machine, deb.name)),
    ]:
        with step(name):
            part(machine)
            machine.sh(f"{client}\nbrama status kept --timeout 60s")
    with step("an invalid configuration; purge"):
        check_invalid_configuration(machine)
        check_purge(machine)
    machine.stop()
    with step("lintian"):
        run("lintian", "--fail-on", "error,warning", deb)


class Machine:
    """A booted copy of a root folder, with only a loopback interface. Packages are in /root."""

    def __init__(self, base: Path, packages: Path) -> None:
        root = WORK / "debian"
        run("cp", "-a", base, root)
        # There is no network for recommended packages.
        (root / "etc/apt/apt.conf.d/offline").write_text('APT::Install-Recommends "false";\n')
        run("cp", "-a", "--no-preserve=mode", f"{packages}/.", root / "root")
        options = ["--boot", "--private-network", "--register=no", "--link-journal=no", "--console=pipe"]
        if not Path("/run/systemd/system").exists():
            options.append("--keep-unit")
        self.process = start("nspawn", "systemd-nspawn", f"--directory={root}", "--machine=brama", *options)
        self.init = wait_for("systemd", self._find_init)
        state = "systemctl is-system-running"
        wait_for("the end of the boot", lambda: self.attempt(state).stdout.strip() in ("running", "degraded"))

    def _find_init(self) -> str | None:
        expect(self.process.poll() is None, "systemd-nspawn has ended")
        # /proc has only the processes of this check.
        for process in Path("/proc").glob("[0-9]*"):
            if attempt("cat", process / "comm").stdout == "systemd\n":
                return process.name
        return None

    def _command(self, script: str) -> list[str]:
        enter = ["nsenter", "--target", self.init, "--all", "--root"]
        env = ["env", "-i", "-C", "/root", "PATH=/usr/local/bin:/usr/bin:/usr/sbin"]
        return [*enter, *env, "bash", "-euo", "pipefail", "-c", script]

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        return attempt(*self._command(script))

    def sh(self, script: str) -> str:
        try:
            return run(*self._command(script))
        except Exception:
            (WORK / "journal.log").write_text(self.attempt("journalctl --no-pager -o cat").stdout)
            raise

    def show(self, name: str) -> str:
        """A property of the first node's unit."""
        return self.sh(f"systemctl show --value --property {name} {UNIT}").strip()

    def journal(self) -> str:
        return self.sh(f"journalctl --no-pager --unit {UNIT}")

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(DEADLINE)


def check_writable_folders(machine: Machine) -> None:
    pid = machine.show("MainPID")
    expect(machine.sh(f"stat -c %U /proc/{pid} /var/lib/brama/node1").split() == ["brama"] * 2, "wrong user")
    machine.sh("install -d -o brama /srv/other")
    for folder, is_writable in {
        "/var/lib/brama": True,
        "/var/backups/brama": True,
        "/srv/other": False,
    }.items():
        result = machine.attempt(f"nsenter --target {pid} --mount runuser -u brama -- mkdir {folder}/new")
        expect((result.returncode == 0) == is_writable, f"{folder}: {result}")


def check_supervision(machine: Machine) -> None:
    def replaces(old: str) -> bool:
        return machine.show("MainPID") not in ("0", old) and machine.show("SubState") == "running"

    pid = machine.show("MainPID")
    machine.sh(f"systemctl reload {UNIT}")
    wait_for("the reload", lambda: "SIGHUP" in machine.journal())
    expect(machine.show("MainPID") == pid, "the reload has restarted the node")
    for node in NODES:
        machine.sh(f"systemctl restart brama@{node}")
    wait_for("the status", lambda: machine.show("StatusText") == "serving")

    pid = machine.show("MainPID")
    machine.sh(f"kill -KILL {pid}")
    wait_for("a restart after a crash", lambda: replaces(pid))
    pid = machine.show("MainPID")
    machine.sh(f"kill -STOP {pid}")
    wait_for("a restart after a hang", lambda: replaces(pid))
    expect("Watchdog timeout" in machine.journal(), "the watchdog has not ended the node")
    # These have run for longer than the watchdog waits.
    restarts = machine.sh("systemctl show --value --property NRestarts brama@node2 brama@node3").split()
    expect(restarts == ["0", "0"], f"restarts of healthy nodes: {restarts}")


def check_upgrade(machine: Machine, deb: str) -> None:
    pid = machine.show("MainPID")
    machine.sh(f"dpkg --install {deb}")
    expect(machine.show("MainPID") == pid, "the installation has restarted the node")


def check_invalid_configuration(machine: Machine) -> None:
    machine.sh("echo 'nonsense = 1' >> /etc/brama/node1.toml")
    expect(machine.attempt(f"systemctl restart {UNIT}").returncode != 0, "the node has started")
    expect(machine.show("SubState") == "failed", f"the unit is in the state {machine.show('SubState')}")


def check_purge(machine: Machine) -> None:
    machine.sh("apt-get purge -y brama")
    running = json.loads(machine.sh("systemctl list-units --state running --output json 'brama@*'"))
    expect(not running, f"still running: {running}")
    expect(not machine.sh("find /etc/systemd -name 'brama*'"), "units are still enabled")
    machine.sh("test -f /etc/brama/node2.key; test -f /var/lib/brama/node2/owner.token")

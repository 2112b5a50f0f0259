"""A real PostgreSQL and Redis on loopback ports, which end with their owner."""

import os
import pwd
import signal
import socket
import subprocess
import tempfile
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from conformance.expect import until
from conformance.ports import HOST, reserve

PASSWORD = "test"


def start_postgres(owner: ExitStack, setup: str = "") -> int:
    """Runs the statements of `setup`, and returns the port. The user `postgres` has `PASSWORD`."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent
    # PostgreSQL refuses to run as root, and another user cannot enter root's TMPDIR.
    is_root = os.getuid() == 0
    folder = owner.enter_context(
        tempfile.TemporaryDirectory(prefix="brama.", dir="/tmp" if is_root else None)
    )
    options: dict[str, Any] = {"cwd": folder, "env": {"PGDATA": folder, "LC_ALL": "C"}}
    if is_root:
        nobody = pwd.getpwnam("nobody")
        os.chown(folder, nobody.pw_uid, nobody.pw_gid)
        options |= {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}

    def run(*command: str | Path, text: str = "") -> None:
        result = subprocess.run(command, input=text, text=True, capture_output=True, check=False, **options)
        assert result.returncode == 0, result.stderr

    run(programs / "initdb", "--username=postgres", "--encoding=UTF8", "--no-sync")
    Path(folder, "pg_hba.conf").write_text(f"host all all {HOST}/32 scram-sha-256\n")
    statements = f"ALTER ROLE postgres PASSWORD '{PASSWORD}'; {setup}"
    run(programs / "postgres", "--single", "-F", "-j", "--exit_on_error=on", "postgres", text=statements)

    port = reserve(owner)
    address = ["-h", HOST, "-p", str(port)]

    def is_ready() -> bool:
        return subprocess.call([programs / "pg_isready", "--quiet", *address], **options) == 0

    command: list[str | Path] = [programs / "postgres", *address, "-F", "--unix_socket_directories="]
    _start(owner, command, is_ready, signal.SIGQUIT, **options)
    return port


def start_redis(owner: ExitStack, *flags: str) -> int:
    """Returns the port."""
    port, folder = reserve(owner), owner.enter_context(tempfile.TemporaryDirectory())

    def listens() -> bool:
        with socket.socket() as connection:
            return connection.connect_ex((HOST, port)) == 0

    command = ["redis-server", "--bind", HOST, "--port", str(port), "--save", "", *flags]
    _start(owner, command, listens, signal.SIGKILL, cwd=folder)
    return port


def _start(
    owner: ExitStack, command: Sequence[str | Path], is_ready: Callable[[], bool], stop: int, **options: Any
) -> None:
    log = owner.enter_context(tempfile.TemporaryFile("a+"))  # noqa: SIM115
    process = owner.enter_context(subprocess.Popen(command, stdout=log, stderr=log, **options))
    owner.callback(process.send_signal, stop)
    until(lambda: process.poll() is not None or is_ready())
    log.seek(0)
    assert process.poll() is None, log.read()

"""Gives one process a name with several addresses, in a mount namespace of its own."""

import subprocess
from collections.abc import Sequence
from pathlib import Path

NAME = "nodes.brama.test"
_MOUNT = 'mount --bind "$0" /etc/hosts && RESOLV_MULTI=on exec "$@"'


def resolving(addresses: Sequence[str], file: Path, command: Sequence[str]) -> list[str]:
    """The command, for which `NAME` has these addresses. It reads them from `file`."""
    file.write_text("127.0.0.1 localhost\n" + "".join(f"{address} {NAME}\n" for address in addresses))
    return _with_hosts(str(file), command)


def is_possible() -> bool:
    try:
        return subprocess.run(_with_hosts("/etc/hosts", ["true"]), capture_output=True).returncode == 0
    except FileNotFoundError:
        return False


def _with_hosts(file: str, command: Sequence[str]) -> list[str]:
    return ["unshare", "--map-root-user", "--mount", "sh", "-c", _MOUNT, file, *command]

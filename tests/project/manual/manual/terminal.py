"""A shell that keeps its variables, folder and background jobs between commands."""

import os
import signal
import subprocess
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path

from conformance.cluster import clean_environment
from conformance.expect import until


class Terminal:
    """Begins in `folder`, with `brama` on its path. All its processes end with `owner`."""

    def __init__(self, owner: ExitStack, folder: Path, home: Path) -> None:
        self._files = Path(owner.enter_context(tempfile.TemporaryDirectory()))
        (self._files / "brama").symlink_to(os.environ["BRAMA_BIN"])
        environment = clean_environment() | {"HOME": str(home), "PATH": f"{self._files}:{os.environ['PATH']}"}
        del environment["PYTHONPATH"]
        # On a busy machine an election can outlast the default, which ends a subscriber.
        environment["BRAMA_TIMEOUT"] = "20s"
        self._shell = subprocess.Popen(
            ["bash"], stdin=subprocess.PIPE, cwd=folder, env=environment, bufsize=0, start_new_session=True
        )
        owner.enter_context(self._shell)
        owner.callback(self._kill)

    def type(self, commands: str) -> None:
        """Starts commands, and does not wait for their end."""
        script, output, failed = (self._files / name for name in ("script", "output", "failed"))
        failed.unlink(missing_ok=True)
        output.unlink(missing_ok=True)
        output.touch()
        script.write_text(commands)
        line = f"failed=no; trap failed=yes ERR; source '{script}' < /dev/null &> '{output}'"
        assert self._shell.stdin
        self._shell.stdin.write(f"{line}; echo $failed > '{failed}'\n".encode())

    def output(self) -> str:
        """What the last commands have printed so far."""
        return (self._files / "output").read_text("utf-8", errors="replace")

    def attempt(self, commands: str) -> bool:
        """Runs commands to their end, and returns whether all of them have succeeded."""
        self.type(commands)
        failed = self._files / "failed"
        until(lambda: failed.exists() and failed.read_text() != "")
        return failed.read_text() == "no\n"

    def run(self, commands: str) -> None:
        """Runs commands that must succeed."""
        assert self.attempt(commands), f"{commands}failed:\n{self.output()}"

    def _kill(self) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self._shell.pid, signal.SIGKILL)

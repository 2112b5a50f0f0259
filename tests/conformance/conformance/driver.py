"""The process of a client's driver."""

import json
import subprocess
import tempfile
import threading
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from queue import Empty, SimpleQueue

from .cluster import clean_environment
from .expect import Json

_ANSWER_SECONDS = 90


class Driver:
    def __init__(self, owner: ExitStack, command: Sequence[str], environment: Mapping[str, str]) -> None:
        self._log = owner.enter_context(tempfile.TemporaryFile("a+", errors="replace"))  # noqa: SIM115
        self.process = subprocess.Popen(
            command,
            env={**clean_environment(), **environment},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._log,
        )
        owner.callback(self.stop)
        self._lines: SimpleQueue[bytes] = SimpleQueue()
        threading.Thread(target=self._read, daemon=True).start()

    def ask(self, op: str, **fields: object) -> Json:
        assert self.process.stdin
        self.process.stdin.write(json.dumps({"op": op, **fields}).encode() + b"\n")
        self.process.stdin.flush()
        try:
            line = self._lines.get(timeout=_ANSWER_SECONDS)
        except Empty:
            raise AssertionError(f"the driver does not answer `{op}`") from None
        assert line.startswith(b"{"), f"the driver has exited, or printed {line!r}"
        return dict(json.loads(line))

    def log(self) -> str:
        self._log.seek(0)
        return self._log.read()[-3000:]

    def _read(self) -> None:
        assert self.process.stdout
        with self.process.stdout as lines:
            for line in lines:
                self._lines.put(line)
        self._lines.put(b"")

    def stop(self) -> None:
        assert self.process.stdin
        self.process.kill()
        self.process.wait()
        with suppress(OSError):
            self.process.stdin.close()

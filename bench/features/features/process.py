"""Runs `brama`, and reads what a process uses. It needs Linux."""

import os
import re
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

# Seconds that any step may take.
PATIENCE = 180
# The peak of a command's memory is read this often. `ru_maxrss` would include that of Python.
SAMPLE_SECONDS = 0.004


class RowError(Exception):
    """A step has failed, or its answer is wrong."""


@dataclass
class Use:
    """Processor time, and the peak of the resident memory."""

    seconds: float = 0
    mib: float = 0


def processor_seconds(pid: int) -> float:
    # The id that clock_getcpuclockid returns. /proc/PID/stat has only hundredths.
    return time.clock_gettime(~pid << 3 | 2)


def peak_mib(pid: int) -> float:
    found = re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
    return int(found[1]) / 1024 if found else 0


def reset_peak(pid: int) -> None:
    Path(f"/proc/{pid}/clear_refs").write_text("5")


def has_background_work(pid: int) -> bool:
    """Whether a node's thread of a low priority wants to run. A busy machine gives it no time."""
    for stat in Path(f"/proc/{pid}/task").glob("*/stat"):
        # The thread can end meanwhile.
        with suppress(OSError):
            if re.search(r"\(background\) [RD]", stat.read_text()):
                return True
    return False


def pauses(awaited: str, seconds: float = 0.05) -> Iterator[None]:
    """Paces a loop that waits, and raises when that takes too long."""
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        yield
        time.sleep(seconds)
    raise RowError(f"no {awaited} after {PATIENCE} s")


@contextmanager
def server(
    arguments: Sequence[str], environment: Mapping[str, str], log: Path
) -> Iterator[subprocess.Popen[bytes]]:
    """A `brama` that runs until the block ends."""
    with log.open("ab") as output:
        process = subprocess.Popen(
            [os.environ["BRAMA_BIN"], *arguments], env=environment, stdout=output, stderr=output
        )
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def run(
    arguments: Sequence[str], environment: Mapping[str, str], code: int = 0, until: str = ""
) -> tuple[str, Use]:
    """Runs `brama` until it exits with `code` or prints `until`. Returns all that it prints."""
    deadline, mib, is_complete = time.monotonic() + PATIENCE, 0.0, False
    with tempfile.TemporaryFile() as output:
        process = subprocess.Popen(
            [os.environ["BRAMA_BIN"], *arguments], env=environment, stdout=output, stderr=output
        )
        try:
            while not is_complete and time.monotonic() < deadline:
                mib = max(mib, peak_mib(process.pid))
                time.sleep(SAMPLE_SECONDS)
                if os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT):
                    break
                tail = os.pread(output.fileno(), 4096, max(0, os.fstat(output.fileno()).st_size - 4096))
                is_complete = bool(until) and until.encode() in tail
        finally:
            # Not `Popen.kill`, which can collect the process without its figures.
            os.kill(process.pid, signal.SIGKILL)
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
        output.seek(0)
        text = output.read().decode()
    if not is_complete and (until or process.returncode != code):
        raise RowError(f"brama {' '.join(arguments)} has ended with {process.returncode}: {text[-500:]}")
    return text, Use(usage.ru_utime + usage.ru_stime, mib)

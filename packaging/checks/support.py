"""Commands, waiting, and the examples of the manual."""

import contextlib
import os
import re
import subprocess
import textwrap
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[2]
# A temporary folder, which `run` removes.
WORK = Path(os.environ["TMPDIR"])
# In seconds. Generous, because only a failing check waits that long.
DEADLINE = 180


class CheckError(Exception):
    """A check has failed."""


def expect(condition: object, problem: str) -> None:
    if not condition:
        raise CheckError(problem)


def attempt(*command: str | Path, env: Mapping[str, str] | None = None) -> subprocess.CompletedProcess[str]:
    """Runs a command, which may fail."""
    return subprocess.run(
        command, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=DEADLINE
    )


def run(*command: str | Path, env: Mapping[str, str] | None = None) -> str:
    """Runs a command that must succeed, and returns its output."""
    result = attempt(*command, env=env)
    shown = " ".join(map(str, command))
    expect(result.returncode == 0, f"{shown}: exit code {result.returncode}\n{result.stdout}{result.stderr}")
    return result.stdout


def shell(script: str) -> str:
    return run("bash", "-euo", "pipefail", "-c", script)


def start(name: str, *command: str | Path, env: Mapping[str, str] | None = None) -> subprocess.Popen[bytes]:
    """Starts a process that writes to `name`.log. It ends at the latest with the namespace."""
    with (WORK / f"{name}.log").open("ab") as log:
        return subprocess.Popen(command, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def wait_for[T](what: str, condition: Callable[[], T | None]) -> T:
    """Returns the first true value of `condition`."""
    end = time.monotonic() + DEADLINE
    while not (value := condition()):
        expect(time.monotonic() < end, f"waited {DEADLINE} s for {what}")
        time.sleep(0.2)
    return value


@contextlib.contextmanager
def step(name: str) -> Iterator[None]:
    began = time.monotonic()
    print(f"{name} ...", end=" ", flush=True)
    yield
    print(f"ok ({time.monotonic() - began:.0f} s)", flush=True)


class Page:
    """The shell examples of a page of the manual."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.unused: dict[str, list[str]] = {}
        for section in re.split(r"^## ", (PROJECT / "docs" / name).read_text(), flags=re.M):
            blocks = re.findall(r"^ *```sh\n(.*?)^ *```", section, flags=re.M | re.S)
            if blocks:
                self.unused[section.partition("\n")[0]] = [textwrap.dedent(block) for block in blocks]

    def take(self, heading: str) -> list[str]:
        return self.unused.pop(heading)

    def expect_all_taken(self) -> None:
        expect(not self.unused, f"{self.name}: no check runs the commands of {list(self.unused)}")

"""What several files of tests use."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from brama import Circuit, Rejected
from conformance.expect import until

# `check released-readme` names the folder of the last release.
_README = Path(os.environ.get("README_FOLDER", Path(__file__).parents[1]), "README.md").read_text("utf-8")
README_EXAMPLES: list[str] = re.findall(r"```python\n(.*?)```", _README, re.DOTALL)


def throw(error: BaseException) -> None:
    raise error


def fail(circuit: Circuit, error: BaseException) -> None:
    with pytest.raises(type(error)) as caught:
        circuit.call(throw, error)
    assert caught.value is error


def totals(circuit: Circuit) -> tuple[int, int, int, int]:
    status = circuit.status()
    return status.successes, status.failures, status.ignored, status.rejected


def reason_of(circuit: Circuit) -> str | None:
    """The reason of an open circuit, which is then reset."""
    with pytest.raises(Rejected) as caught:
        circuit.call(int)
    circuit.reset()
    return caught.value.reason


def half_open(circuit: Circuit) -> Circuit:
    circuit.open(expiry=0.001)
    until(lambda: circuit.state, "half_open")
    return circuit


def run(program: str, *arguments: str) -> str:
    """The output of a Python program."""
    return subprocess.check_output(
        [sys.executable, "-c", program, *arguments], text=True, timeout=120
    ).strip()

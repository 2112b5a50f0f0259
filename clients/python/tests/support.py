"""What several files of tests use."""

import subprocess
import sys

import pytest

from brama import Circuit


def throw(error: BaseException) -> None:
    raise error


def fail(circuit: Circuit, error: BaseException) -> None:
    with pytest.raises(type(error)) as caught:
        circuit.call(throw, error)
    assert caught.value is error


def totals(circuit: Circuit) -> tuple[int, int, int, int]:
    status = circuit.status()
    return status.successes, status.failures, status.ignored, status.rejected


def run(program: str, *arguments: str) -> str:
    """The output of a Python program."""
    return subprocess.check_output(
        [sys.executable, "-c", program, *arguments], text=True, timeout=120
    ).strip()

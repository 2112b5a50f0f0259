"""The calls that each program makes during a phase of the test."""

from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import NamedTuple

CIRCUIT = "payments"


class Load(NamedTuple):
    stop_file: str
    call_seconds: float
    fail_every: int
    pause: float


class Record(NamedTuple):
    """`outcome` is a field of the totals. All processes of a machine share the monotonic clock."""

    outcome: str
    began: float
    ended: float = 0


def outcomes(load: Load) -> Iterator[str]:
    for number in count(1):
        if Path(load.stop_file).exists():
            return
        yield "failures" if load.fail_every and number % load.fail_every == 0 else "successes"

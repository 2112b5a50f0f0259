"""A fixed sample of callers. All but `hang` call a healthy dependency. Times are in seconds."""

from collections.abc import Iterator
from random import Random
from typing import NamedTuple

from .expect import Json


class Call(NamedTuple):
    at: float
    takes: float
    # The fields of the driver's command `end`.
    end: Json


_CANCELLED: Json = {"outcome": "cancelled"}
_SUCCESS: Json = {"outcome": "success"}


def _quick_calls(start: float, count: int = 3) -> Iterator[Call]:
    """They overlap, so they would meet a throttle."""
    return (Call(start + number / 100, 0.05, _SUCCESS) for number in range(count))


def generate(name: str) -> list[Call]:
    random = Random(name)
    scattered = [0.5 + number * 1.637 % 3.5 for number in range(30)]
    loads: dict[str, Iterator[Call]] = {
        "hang": (Call(number / 5, 1.5, _CANCELLED) for number in range(25)),
        "users who leave": (Call(number / 10, waits, _CANCELLED) for number, waits in enumerate(scattered)),
        "hedges": (
            Call(number / 8, waits / 2, _SUCCESS if number % 8 == 7 else _CANCELLED)
            for number, waits in enumerate(scattered)
        ),
        "a deployment": (Call(number / 4, 3 - number / 4, _CANCELLED) for number in range(8)),
        "a task group": (Call(0, 1, _CANCELLED) for _ in range(4)),
        "a burst after silence": (Call(2, random.uniform(0.1, 1), _SUCCESS) for _ in range(30)),
        "client errors": (
            Call(
                number / 50, 0.01, {"outcome": "failure", "status": random.choice((400, 401, 403, 404, 409))}
            )
            for number in range(30)
        ),
    }
    calls = list(loads[name])
    if name == "hang":
        return calls
    return [*_quick_calls(0), *calls, *_quick_calls(max(call.at + call.takes for call in calls))]

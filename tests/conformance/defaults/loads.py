"""Generates the calls of one process. All times are seconds."""

from collections.abc import Callable, Iterator
from random import Random
from typing import NamedTuple

HANG_FROM, HANG_SECONDS = 10, 32
_QUICK, FOR_EVER = 0.02, 3600.0


class Call(NamedTuple):
    at: float
    # The time of the dependency for each chunk.
    takes: float
    # The caller's limit, for `asyncio.wait_for`.
    leaves_after: float = FOR_EVER
    # With more than one, the caller reads a guarded stream.
    chunks: int = 1
    # Whether a `with` block in the generator guards the stream, and not `call`.
    in_block: bool = False
    # So many calls run together, and are cancelled together.
    copies: int = 1
    # The time of a second request, which begins if the first is late. The faster one wins.
    hedge_takes: float = 0


class Shape(NamedTuple):
    """What the processes of one load have in common."""

    rate: float
    long_call: float
    leaving_share: float
    # That of the callers in a hang.
    timeout: float

    @classmethod
    def generate(cls, random: Random, timeout: float) -> Shape:
        return cls(random.choice((1, 2, 4)), random.uniform(2, 7), random.uniform(0.2, 0.7), timeout)


Load = Callable[[Random, Shape], Iterator[Call]]


def _arrivals(random: Random, rate: float, start: float, end: float) -> Iterator[float]:
    while (start := start + random.expovariate(rate)) < end:
        yield start


def _quick_calls(random: Random, start: int, end: int) -> Iterator[Call]:
    """Before a load, they show a healthy dependency. After it, they meet any rejection."""
    return (Call(at + random.random(), _QUICK) for at in range(start, end - 1, 2))


def _long_calls(random: Random, shape: Shape, start: float, end: float) -> Iterator[Call]:
    for at in _arrivals(random, shape.rate, start, end):
        takes = shape.long_call * random.uniform(0.6, 1.4)
        leaves = random.random() < shape.leaving_share
        yield Call(at, takes, random.uniform(0, takes) if leaves else FOR_EVER)


def hedged_calls(random: Random, shape: Shape) -> Iterator[Call]:
    def takes() -> float:
        return shape.long_call * random.uniform(0.6, 1.4) if random.random() < 0.3 else _QUICK

    yield from _quick_calls(random, 0, 3)
    yield from (Call(at, takes(), hedge_takes=takes()) for at in _arrivals(random, shape.rate, 3, 28))


def users_leave_long_calls(random: Random, shape: Shape) -> Iterator[Call]:
    return _long_calls(random, shape, 0, 30)


def users_leave_flowing_streams(random: Random, shape: Shape) -> Iterator[Call]:
    """No stream ends, and all users leave after the same time, as under a timeout."""
    yield from _quick_calls(random, 0, 5)
    for at in _arrivals(random, shape.rate, 5, 25):
        yield Call(at, shape.long_call / random.uniform(4, 8), shape.long_call, chunks=1000)


def users_leave_streams_in_blocks(random: Random, shape: Shape) -> Iterator[Call]:
    return (call._replace(in_block=True) for call in users_leave_flowing_streams(random, shape))


def a_cancelled_group(random: Random, shape: Shape) -> Iterator[Call]:
    yield from _quick_calls(random, 0, 8)
    yield Call(9, FOR_EVER, shape.long_call, copies=random.randint(6, 40))
    yield from _quick_calls(random, 17, 24)


def a_deployment_cancels_long_polls(random: Random, shape: Shape) -> Iterator[Call]:
    """So far, each poll has found a message at once. The deployment ends them one by one."""
    yield from _quick_calls(random, 0, 14)
    pause = random.uniform(0, 0.2)
    for number in range(random.randint(6, 20)):
        at = random.uniform(14, 15)
        yield Call(at, FOR_EVER, 14 + shape.long_call + number * pause - at)
    yield from _quick_calls(random, 25, 32)


def long_downloads_after_quick_calls(random: Random, shape: Shape) -> Iterator[Call]:
    """The client sees no chunk of these downloads, and some of their users leave."""
    yield from _quick_calls(random, 0, 10)
    yield from _long_calls(random, shape, 10, 30)


def a_hang(random: Random, shape: Shape) -> Iterator[Call]:
    """Five calls a second, under an outer timeout."""
    offset = random.uniform(0, 0.2)
    for number in range(5 * (HANG_FROM + HANG_SECONDS)):
        at = offset + number / 5
        yield Call(at, _QUICK if at < HANG_FROM else FOR_EVER, shape.timeout)


def a_hang_in_a_new_process(random: Random, shape: Shape) -> Iterator[Call]:
    return (call for call in a_hang(random, shape) if call.takes == FOR_EVER)


HARMLESS: tuple[Load, ...] = (
    hedged_calls,
    users_leave_long_calls,
    users_leave_flowing_streams,
    users_leave_streams_in_blocks,
    a_cancelled_group,
    a_deployment_cancels_long_polls,
    long_downloads_after_quick_calls,
)
HANGS: tuple[Load, ...] = (a_hang, a_hang_in_a_new_process)

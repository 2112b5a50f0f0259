"""Compares the processor time of calls with pybreaker, in alternating rounds."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, ExitStack, closing
from itertools import count, cycle
from statistics import median
from time import process_time
from timeit import timeit

import pybreaker

import brama
from conformance.cluster import Cluster

ROUNDS, CALLS = 15, 10_000
NEVER = 1_000_000_000
Call = Callable[[], object]


def work() -> None:
    pass


def block(guard: Callable[[], AbstractContextManager[object]]) -> Call:
    def run() -> None:
        with guard():
            pass

    return run


async def work_async() -> None:
    pass


def in_loop(loop: asyncio.AbstractEventLoop, function: Callable[[], Awaitable[None]]) -> Call:
    async def run() -> None:
        for _ in range(CALLS):
            await function()

    return lambda: loop.run_until_complete(run())


def rejected(guarded: Call) -> Call:
    def run() -> None:
        try:  # noqa: SIM105 - `suppress` would cost a tenth of the call.
            guarded()
        except brama.Rejected, pybreaker.CircuitBreakerError:
            pass

    return run


def failing(guard: Callable[[Call], Call], text: str) -> Call:
    texts, numbers = [f"order {number}: {text}" for number in range(64)], count()

    @guard
    def fail() -> None:
        raise ConnectionError(texts[next(numbers) % 64])

    def run() -> None:
        try:  # noqa: SIM105 - `suppress` would cost a tenth of the call.
            fail()
        except ConnectionError:
            pass

    return run


def alternating(guard: Callable[[Call], Call]) -> Call:
    calls = cycle([failing(guard, "connection refused"), guard(work)])
    return lambda: next(calls)()


def compare(label: str, ours: Call, theirs: Call, runs: int = CALLS) -> None:
    """So many `runs` of `ours` or `theirs` make `CALLS` calls."""
    # Processor time includes the threads of the client.
    rounds = [
        [timeit(call, timer=process_time, number=runs) / CALLS * 1e6 for call in (ours, theirs)]
        for _ in range(ROUNDS)
    ]
    own, other = map(median, zip(*rounds, strict=True))
    ratio = median(own / other for own, other in rounds)
    print(f"{label:26} Brama {own:.2f} µs, pybreaker {other:.2f} µs, ratio {ratio:.2f}")


def main() -> None:
    with ExitStack() as owner:
        client = owner.enter_context(brama.Client(Cluster(owner, nodes=1).environment["BRAMA_ENDPOINTS"]))
        circuit, other = client.circuit("plain"), pybreaker.CircuitBreaker(fail_max=NEVER)
        timed = client.circuit("timed", brama.Policy(slow_call_duration=60))
        compare("success", circuit(work), other(work))
        compare(
            "success, adaptive", client.circuit("adaptive", brama.Policy(adaptive=True))(work), other(work)
        )
        compare("success, slow-call limit", timed(work), other(work))
        compare("success, with", block(circuit.guard), block(other.calling))
        assert circuit.status().successes == 2 * ROUNDS * CALLS

        usual = client.circuit("usual", brama.Policy(adaptive=True), timeout=2)
        compare("success, adaptive, timeout", usual(work), other(work))

        async def in_other() -> None:
            with other.calling():
                await work_async()

        with closing(asyncio.new_event_loop()) as loop:
            compare("the same, async", in_loop(loop, usual(work_async)), in_loop(loop, in_other), runs=1)

        opened, other_opened = client.circuit("open"), pybreaker.CircuitBreaker(reset_timeout=3600)
        opened.open(expiry=3600)
        other_opened.open()
        compare("rejection", rejected(opened(work)), rejected(other_opened(work)))
        assert opened.status().rejected == ROUNDS * CALLS

        down = client.circuit("down", brama.Policy(max_attempts=NEVER))
        long = "GET https://me:pw@bank/pay?id=1 token=abc failed; " * 200
        for label, text in (("failure", "connection refused"), ("failure, text of 10 KB", long)):
            compare(label, failing(down, text), failing(other, text))
        assert down.status().failures == 2 * ROUNDS * CALLS
        compare("failure and success", alternating(circuit), alternating(other))


if __name__ == "__main__":
    main()

"""Compares the processor time of calls with pybreaker, in alternating rounds."""

from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from itertools import count, cycle
from statistics import median
from time import process_time
from timeit import timeit

import pybreaker

import brama
from conformance.cluster import Cluster

ROUNDS, CALLS = 15, 1_000
NEVER = 1_000_000_000
Call = Callable[[], object]


def work() -> None:
    pass


def block(guard: Callable[[], AbstractContextManager[object]]) -> Call:
    def run() -> None:
        with guard():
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


def compare(label: str, ours: Call, theirs: Call) -> None:
    # Processor time includes the threads of the client.
    rounds = [
        [timeit(call, timer=process_time, number=CALLS) / CALLS * 1e6 for call in (ours, theirs)]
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

        down = client.circuit("down", brama.Policy(max_attempts=NEVER))
        long = "GET https://me:pw@bank/pay?id=1 token=abc failed; " * 200
        for label, text in (("failure", "connection refused"), ("failure, text of 10 KB", long)):
            compare(label, failing(down, text), failing(other, text))
        assert down.status().failures == 2 * ROUNDS * CALLS
        compare("failure and success", alternating(circuit), alternating(other))


if __name__ == "__main__":
    main()

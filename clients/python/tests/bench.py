"""Compares a successful call of a closed circuit with pybreaker, in alternating rounds."""

import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from statistics import median
from time import process_time
from timeit import timeit

import pybreaker

import brama
from conformance.cluster import Cluster

ROUNDS, CALLS = 21, 20_000


def work() -> None:
    pass


def block(guard: Callable[[], AbstractContextManager[object]]) -> Callable[[], None]:
    def run() -> None:
        with guard():
            pass

    return run


def main() -> int:
    with ExitStack() as owner:
        client = owner.enter_context(brama.Client(Cluster(owner).environment["BRAMA_ENDPOINTS"]))
        circuit, other = client.circuit("plain"), pybreaker.CircuitBreaker()
        cases: dict[str, Callable[[], object]] = {
            "brama": circuit(work),
            "brama, slow-call limit": client.circuit("timed", brama.Policy(slow_call_duration=60))(work),
            "pybreaker": other(work),
            "brama, with": block(circuit.guard),
            "pybreaker, with": block(other.calling),
        }
        # Processor time includes the threads of the client.
        rounds = [
            {name: timeit(case, timer=process_time, number=CALLS) for name, case in cases.items()}
            for _ in range(ROUNDS)
        ]
        assert circuit.status().successes == 2 * ROUNDS * CALLS
    times = {name: median(each[name] for each in rounds) / CALLS for name in cases}
    for name, time in times.items():
        print(f"{name:24} {time * 1e6:.2f} µs")
    return int(times["brama"] >= times["pybreaker"])


if __name__ == "__main__":
    sys.exit(main())

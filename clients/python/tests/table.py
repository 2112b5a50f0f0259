"""Measures one row of `bench/calls/run`, which explains the arguments and the output."""

import sys
from collections.abc import Callable
from time import process_time, sleep

import pybreaker

import brama

BATCH, NEVER, HOUR = 1000, 1_000_000_000, 3600
Call = Callable[[], None]


def work() -> None:
    pass


def fail() -> None:
    raise ConnectionError("connection to db-7.internal:5432 was refused")


def outcome_of(call: Call) -> str:
    try:
        call()
    except ConnectionError:
        return "failure"
    except brama.Rejected, pybreaker.CircuitBreakerError:
        return "rejection"
    return "success"


def nanoseconds(calls: list[Call], expected: str, seconds: float, finish: Callable[[], bool]) -> float:
    batch = calls * max(1, BATCH // len(calls))
    began, made = process_time(), 0
    while process_time() - began < seconds:
        for call in batch:
            assert outcome_of(call) == expected
        made += len(batch)
    assert finish()
    return (process_time() - began) / made * 1e9


def main(case: str, count: int, seconds: float, rounds: int) -> None:
    expected = "success" if case in ("adaptive", "timeout") else case
    action = work if expected == "success" else fail
    attempts = {"failure": NEVER, "rejection": 1}.get(case, 5)
    policy, timeout = brama.Policy(max_attempts=attempts, expiry=HOUR), None
    if case in ("adaptive", "timeout"):
        # No timeout can interrupt a plain function, so the peer gets none. Ours only counts.
        policy, timeout = brama.Policy(adaptive=True), 10 if case == "timeout" else None
    with brama.Client(timeout=60) as client:
        circuits = [client.circuit(f"c{number}", policy, timeout=timeout) for number in range(count)]
        for circuit in circuits:
            circuit.register()
        ours = [circuit(action) for circuit in circuits]
        theirs = [pybreaker.CircuitBreaker(fail_max=attempts, reset_timeout=HOUR)(action) for _ in circuits]
        for call in ours + theirs:
            outcome_of(call)
        sleep(3)  # New circuits get their stream.
        for _ in range(rounds):
            own = nanoseconds(ours, expected, seconds, client.flush)
            print(own, nanoseconds(theirs, expected, seconds, lambda: True))


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), float(sys.argv[3]), int(sys.argv[4]))

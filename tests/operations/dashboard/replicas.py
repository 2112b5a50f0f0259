"""Replicas of a service, as real clients in one process, and the dependencies that they call.

    python3 replicas.py HOST:PORT CIRCUIT=POLICY..

POLICY is `built-in` or `adaptive`. Each line of the input is `CIRCUIT BEHAVIOUR`, with a behaviour
of `Dependency.answer`, or `uncalled`. The program ends with its input.
"""

import contextlib
import itertools
import logging
import sys
import threading
import time

import brama

REPLICAS = 4
# Seconds between two calls of a circuit, which the replicas make in turn.
PAUSE = 0.016
# The answers that an overloaded dependency can give for each offered call, and its largest burst.
CAPACITY, BURST = 0.72, 10
# A refusal uses this part of an answer. So a limit clearly helps, also on a busy machine.
REFUSAL = 0.5


class Dependency:
    """Its time is the count of offered calls, so a slow machine does not end an overload."""

    def __init__(self, circuits: list[brama.Circuit]) -> None:
        self.circuits = circuits
        self.behaviour = "working"
        self.tokens = 0.0

    def offer_call(self, replica: int) -> None:
        if self.behaviour == "uncalled":
            return
        self.tokens = min(self.tokens + CAPACITY, BURST)
        with (
            contextlib.suppress(brama.Rejected),
            self.circuits[replica].guard() as call,
        ):
            if failure := self.answer(replica):
                call.fail(failure[0], error_class=failure[1])

    def answer(self, replica: int) -> tuple[str, str] | None:
        """The reason and the class of the failure, if the call fails."""
        if self.behaviour == "dead":
            return "connection refused", "ConnectionRefusedError"
        if self.behaviour == "unreachable-from-one" and replica == 0:
            return "no route to host", "OSError"
        if self.behaviour == "revoked-for-most" and replica > 0:
            return "the key is revoked", "401"
        if self.behaviour == "retired":
            return "the model is retired", "404"
        if self.behaviour == "overloaded":
            if self.tokens < 1:
                self.tokens -= REFUSAL
                return "too many requests", "429"
            self.tokens -= 1
        return None


def call_for_ever(dependencies: list[Dependency]) -> None:
    due = time.monotonic()
    for replica in itertools.cycle(range(REPLICAS)):
        for dependency in dependencies:
            dependency.offer_call(replica)
        # The calls catch up after a short delay, so their rate stays the same.
        due = max(due + PAUSE, time.monotonic() - 1)
        time.sleep(max(0, due - time.monotonic()))


def main(address: str, *circuits: str) -> None:
    logging.getLogger("brama").setLevel(logging.ERROR)
    # A slow node must not make the clients decide alone.
    clients = [
        brama.Client(address, service="shop", timeout=30, unreachable_after=30)
        for _ in range(REPLICAS)
    ]
    dependencies = {}
    for name, kind in (circuit.split("=") for circuit in circuits):
        policy = brama.Policy(adaptive=True) if kind == "adaptive" else brama.Policy()
        dependencies[name] = Dependency(
            [client.circuit(name, policy) for client in clients]
        )
    threading.Thread(
        target=call_for_ever, args=([*dependencies.values()],), daemon=True
    ).start()
    for line in sys.stdin:
        name, behaviour = line.split()
        dependencies[name].behaviour = behaviour


if __name__ == "__main__":
    main(*sys.argv[1:])

"""Which cancellations of a probe make its next siblings wait."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest
from clocks import Clock

from brama import Circuit, Client, Policy, Rejected
from brama._admission.late_rounds import LateRounds
from conformance.expect import until
from support import fail, half_open, throw

LATE = 0.7


class Rounds:
    """A half-open circuit whose calls begin together."""

    def __init__(self, client: Client, **options: Any) -> None:
        self.circuit = client.circuit("pay", Policy(expiry=1), **options)
        self.clock = Clock(self.circuit)
        self.reopen()

    def reopen(self) -> None:
        self.circuit.open()
        self.clock.now += 2

    def siblings_wait(self, seconds: float, fallback: Callable[..., object] | None = None) -> bool:
        """Starts five calls, and cancels one after the other after `seconds`."""
        sleep = (self.circuit.with_fallback(fallback) if fallback else self.circuit)(asyncio.sleep)

        async def main() -> bool:
            tasks = [asyncio.create_task(sleep(600)) for _ in range(5)]
            await asyncio.sleep(0)
            wait = not tasks[-1].done()
            self.clock.now += seconds
            for task in tasks:
                task.cancel()
                for _ in range(5):  # The calls that wait are decided again.
                    await asyncio.sleep(0)
            await asyncio.gather(*tasks, return_exceptions=True)
            return wait

        self.clock.now += 2
        return asyncio.run(main())


async def throw_later(rejected: Rejected, _seconds: float) -> None:
    raise rejected


@pytest.mark.parametrize("fallback", [None, lambda rejected, _: throw(rejected), throw_later])
def test_a_rejection_is_the_cause_of_a_prompt_cancellation(brama_client: Client, fallback: Any) -> None:
    rounds = Rounds(brama_client)
    assert [rounds.siblings_wait(0.24, fallback) for _ in range(3)] == [False, True, True]


@pytest.mark.parametrize(("seconds", "fallback"), [(0.26, None), (0, lambda *_: "cached")])
def test_otherwise_only_each_fourth_probe_is_awaited(
    brama_client: Client, seconds: float, fallback: Any
) -> None:
    rounds = Rounds(brama_client)
    assert [rounds.siblings_wait(seconds, fallback) for _ in range(8)] == [False, False, False, True] * 2


def test_the_count_lasts_across_openings(brama_client: Client) -> None:
    rounds = Rounds(brama_client, drop_limit=LATE / 2)
    for _ in range(3):
        assert not rounds.siblings_wait(LATE)
        assert rounds.circuit.state == "open"
    assert rounds.siblings_wait(LATE)


@pytest.mark.parametrize("end", [lambda circuit: circuit.reset(), lambda circuit: fail(circuit, OSError())])
def test_a_closing_or_a_finished_probe_resets_the_count(brama_client: Client, end: Any) -> None:
    rounds = Rounds(brama_client)
    for _ in range(3):
        assert not any(rounds.siblings_wait(LATE) for _ in range(2))
        end(rounds.circuit)
        rounds.reopen()


def test_probes_that_run_together_are_one_round() -> None:
    rounds = LateRounds()
    for _ in range(3):
        assert not rounds.are_enough()
        for number in [rounds.current] * 5:
            rounds.add(number)
    assert rounds.are_enough()


async def is_served(circuit: Circuit, count: int) -> bool:
    """Makes a group of calls that cancels its probe long after a rejection."""
    rejected = False

    @circuit
    async def call() -> None:
        await asyncio.sleep(0.15)
        await asyncio.sleep(600 * rejected)

    try:
        await asyncio.gather(*(call() for _ in range(count)))
    except Rejected:
        rejected = True
        await asyncio.sleep(0.3)
    return not rejected  # The end of the loop cancels the probe.


def test_a_group_that_cancels_late_closes_the_circuit(brama_client: Client) -> None:
    rounds = Rounds(brama_client)
    assert [rounds.clock.run(is_served(rounds.circuit, 3)) for _ in range(4)] == [False, False, False, True]
    assert rounds.circuit.status().state == "closed"


def test_a_group_that_cancels_late_closes_a_shared_circuit(client: Client) -> None:
    circuit = half_open(client.circuit("late", Policy(probe_timeout=600, half_open_successes=2)))
    until(lambda: asyncio.run(is_served(circuit, 50)), True)
    assert circuit.status().state == "closed"

"""Asks and waits until a circuit is ready. `_admission/readiness.py` has the rule."""

from collections.abc import Iterator
from math import isnan

from .._admission.gate import Gate
from .._base.clock import real_time
from .._errors import ConfigError
from .waits import AsyncWakeup, Wakeup, waiting

# The timers of some platforms overflow with a longer time.
_LONGEST_SLEEP = 86_400


def ready_in(gate: Gate) -> float:
    if gate.fast:
        return 0.0
    with gate.shared.lock:
        return gate.readiness.ready_in(gate.watched, gate.shared.now())


def wait(gate: Gate, timeout: float) -> bool:
    _check(timeout)
    closings = gate.shared.closings
    if ready_in(gate) == 0:
        return True
    with waiting(gate, gate.readiness.waiters, wakeup := Wakeup()):
        for seconds in _sleeps(gate, timeout, closings):
            wakeup.wait(seconds)
    return ready_in(gate) == 0


async def wait_async(gate: Gate, timeout: float) -> bool:
    _check(timeout)
    closings = gate.shared.closings
    if ready_in(gate) == 0:
        return True
    with waiting(gate, gate.readiness.waiters, wakeup := AsyncWakeup()):
        for seconds in _sleeps(gate, timeout, closings):
            await wakeup.wait(seconds)
    return ready_in(gate) == 0


def _check(timeout: float) -> None:
    if not isinstance(timeout, int | float) or isnan(timeout):
        raise ConfigError(f"timeout must be a number of seconds, not {timeout!r}")


def _sleeps(gate: Gate, timeout: float, closings: int) -> Iterator[float]:
    """The seconds of each sleep, until the circuit is ready, time is up, or the client closes."""
    shared, deadline = gate.shared, real_time() + timeout
    while (
        (seconds := ready_in(gate)) and shared.closings == closings and (left := deadline - real_time()) > 0
    ):
        yield min(seconds, gate.readiness.goes_offline_in(shared.now()), left, _LONGEST_SLEEP)

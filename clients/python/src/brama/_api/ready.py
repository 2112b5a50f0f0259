"""Asks and waits until a circuit is ready. `_admission/readiness.py` has the rule."""

from collections.abc import Iterator
from contextlib import contextmanager
from math import isnan

from .._admission.gate import Gate
from .._base.clock import real_time
from .._errors import ConfigError
from .waits import AsyncWakeup, Wakeup

# The timers of some platforms overflow with a longer time.
_LONGEST_SLEEP = 86_400


def ready_in(gate: Gate) -> float:
    if gate.fast:
        return 0.0
    with gate.shared.lock:
        return gate.readiness.ready_in(gate.watched, gate.shared.now())


def wait(gate: Gate, timeout: float) -> bool:
    _check(timeout)
    if ready_in(gate) == 0:
        return True
    with _sleeps(gate, wakeup := Wakeup(), timeout) as sleeps:
        for seconds in sleeps:
            wakeup.wait(seconds)
    return sleeps.is_ready


async def wait_async(gate: Gate, timeout: float) -> bool:
    _check(timeout)
    if ready_in(gate) == 0:
        return True
    with _sleeps(gate, wakeup := AsyncWakeup(), timeout) as sleeps:
        for seconds in sleeps:
            await wakeup.wait(seconds)
    return sleeps.is_ready


def _check(timeout: float) -> None:
    if not isinstance(timeout, int | float) or isnan(timeout):
        raise ConfigError(f"timeout must be a number of seconds, not {timeout!r}")


class _Sleeps:
    """The seconds of each sleep of one wait. When they end, `is_ready` has its result."""

    is_ready = False

    def __init__(self, gate: Gate, timeout: float) -> None:
        self._gate, self._deadline, self._closings = gate, real_time() + timeout, gate.shared.closings

    def __iter__(self) -> Iterator[float]:
        gate, shared = self._gate, self._gate.shared
        while True:
            with shared.lock:
                seconds = gate.readiness.ready_in(gate.watched, now := shared.now())
                offline_in = gate.readiness.goes_offline_in(now)
            self.is_ready, left = seconds == 0, self._deadline - real_time()
            if self.is_ready or left <= 0 or shared.closings != self._closings:
                return
            yield min(seconds, offline_in, left, _LONGEST_SLEEP)


@contextmanager
def _sleeps(gate: Gate, wakeup: Wakeup | AsyncWakeup, timeout: float) -> Iterator[_Sleeps]:
    """Each change of the circuit ends a wait of `wakeup` in the block."""
    sleeps = _Sleeps(gate, timeout)
    try:
        with gate.shared.lock:
            gate.readiness.waiters.add(wakeup.wake)
        yield sleeps
    finally:
        with gate.shared.lock:
            gate.readiness.waiters.discard(wakeup.wake)

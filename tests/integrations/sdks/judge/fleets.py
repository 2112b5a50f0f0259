"""Checks what the meaning of an answer does to a fleet."""

import random
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field

from conformance.driver import Driver

from .apis import APIS, Answer
from .library import Library
from .server import serving
from .table import Row

_CLIENTS = 4
# Calls a second of all clients together.
_RATE, _QUOTA, _QUIET_RATE = 40, 20, 2
_HEALTHY_SECONDS, _WRONG_SECONDS, _QUOTA_SECONDS, _OUTAGE_SECONDS = 3, 10, 30, 30
# Whether a check has passed, and its figures.
Verdict = tuple[bool, str]


@dataclass
class _Quota:
    """A token bucket for the calls of one second. It begins empty."""

    success: Answer
    refusal: Answer
    tokens: float = 0
    filled_at: float = 0
    counts: Counter[bool] = field(default_factory=Counter)

    def answer(self) -> Answer:
        now = time.monotonic()
        self.tokens = min(_QUOTA, self.tokens + _QUOTA * (now - (self.filled_at or now)))
        self.filled_at, passes = now, self.tokens >= 1
        self.tokens -= passes
        self.counts[passes] += 1
        return self.success if passes else self.refusal


class _Fleet:
    """Clients that have called a healthy dependency through a new circuit."""

    def __init__(
        self, owner: ExitStack, library: Library, drivers: Sequence[Driver], answer: str, rate: int = _RATE
    ) -> None:
        self._library, self._drivers, self._answer, self._rate = library, drivers, answer, rate
        self.circuit = library.new_circuit(drivers)
        self._choose: Callable[[], Answer] = lambda: library.answers["ok"]
        self._url = owner.enter_context(serving(self._next_answer))
        for driver in drivers:  # The first call creates the instance of the library.
            library.call(driver, self.circuit, self._url, answer)
        self.run(_HEALTHY_SECONDS, self._choose)

    def run(self, seconds: float, choose: Callable[[], Answer]) -> Counter[str]:
        """Makes calls at random times, and counts their results."""
        self._choose, start = choose, time.monotonic()

        def calls(driver: Driver) -> Counter[str]:
            results, at, rate = Counter[str](), start, self._rate / len(self._drivers)
            while max(at := at + random.expovariate(rate), time.monotonic()) < start + seconds:
                time.sleep(max(0, at - time.monotonic()))
                results[self._library.call(driver, self.circuit, self._url, self._answer)] += 1
            return results

        with ThreadPoolExecutor(len(self._drivers)) as pool:
            return sum(pool.map(calls, self._drivers), Counter[str]())

    def _next_answer(self) -> Answer:
        return self._choose()


def _wrong_requests(library: Library, drivers: Sequence[Driver], answers: list[str], rate: int) -> Verdict:
    with ExitStack() as owner:
        fleet = _Fleet(owner, library, drivers, "ok", rate)
        names = [*9 * answers, *len(answers) * ["ok"]]
        results = fleet.run(_WRONG_SECONDS, lambda: library.answers[random.choice(names)])
    status = library.status(fleet.circuit)
    # An opening and a stop both raise the generation.
    passed = not results["rejected"] and status["generation"] == 1 and not status.get("incident")
    return passed, f"{results['rejected']} of {results.total()} calls rejected, {status['condition']}"


def _under_quota(library: Library, drivers: Sequence[Driver], refusal: Answer) -> tuple[float, int]:
    """The share of the possible successes, and the refusals."""
    quota = _Quota(library.answers["ok"], refusal)
    with ExitStack() as owner:
        _Fleet(owner, library, drivers, "ok").run(_QUOTA_SECONDS, quota.answer)
    return quota.counts[True] / (_QUOTA * _QUOTA_SECONDS), quota.counts[False]


def _outage(library: Library, drivers: Sequence[Driver], answer: str) -> Verdict:
    with ExitStack() as owner:
        fleet = _Fleet(owner, library, drivers, answer)
        for second in range(1, _OUTAGE_SECONDS + 1):
            rejected = fleet.run(1, lambda: library.answers[answer])["rejected"]
            if rejected and library.status(fleet.circuit)["condition"] == "down":
                return True, f"stopped within {second} s"
    return False, "not stopped"


def plain_refusals(library: Library) -> int:
    """The refusals of a fleet at twice its quota, if each is a plain 429."""
    with ExitStack() as owner:
        drivers = [library.start_driver(owner) for _ in range(_CLIENTS)]
        return _under_quota(library, drivers, APIS["plain"]["throttled_429"])[1]


def check(library: Library, rows: Sequence[Row], plain: int) -> Iterator[tuple[str, Verdict]]:
    """Yields the name and the verdict of each check. `plain`: see `plain_refusals`."""
    with ExitStack() as owner:
        drivers = [library.start_driver(owner) for _ in range(_CLIENTS)]
        if wrong := [row.answer for row in rows if row.meaning == "wrong_request"]:
            yield "client errors", _wrong_requests(library, drivers, wrong, _RATE)
            yield "one quiet client", _wrong_requests(library, drivers[:1], wrong, _QUIET_RATE)
        for row in rows:
            if row.meaning == "throttled":
                used, refused = _under_quota(library, drivers, library.answers[row.answer])
                figures = f"{used:.0%} of the quota, {refused} refusals against {plain}"
                yield row.answer, (used >= 0.9 and refused <= 1.5 * plain, figures)
            elif row.meaning in ("failure", "timeout") and row.answer in ("revoked", "overloaded", "hang"):
                yield row.answer, _outage(library, drivers, row.answer)

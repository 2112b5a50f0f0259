"""Sends Celery jobs with five retries against a quota, which refuses with `Retry-After: 1`.

Fails if more than one job is lost, or if the jobs need over twice the time that the quota requires.
"""

import argparse
import json
import os
import sys
import time
from collections import Counter
from contextlib import ExitStack
from dataclasses import replace
from itertools import groupby
from typing import NamedTuple

import celery
import redis

from judge.apis import APIS, Answer
from judge.server import serving

from .servers import start_servers, start_worker

_SUCCESS = APIS["openai"]["ok"]
_REFUSAL = replace(APIS["openai"]["throttled_429"], headers=_SUCCESS.headers | {"Retry-After": "1"})
_PATIENCE = 180


class Attempt(NamedTuple):
    at: float
    # `done`, `429`, or the cause of a rejection.
    result: str
    wait: float
    retries: int
    is_last: bool


class Quota:
    """A token bucket for the calls of one second, or a fixed window of one second."""

    def __init__(self, rate: float, kind: str) -> None:
        self._rate, self._kind = rate, kind
        self._tokens, self._filled_at = rate, 0.0

    def answer(self) -> Answer:
        now = time.monotonic() if self._kind == "bucket" else time.monotonic() // 1
        self._tokens = min(self._rate, self._tokens + self._rate * (now - self._filled_at))
        self._filled_at, passes = now, self._tokens >= 1
        self._tokens -= passes
        return _SUCCESS if passes else _REFUSAL


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("tests/integrations/sdks/python/jobs", description=__doc__)
    parser.add_argument("--jobs", type=int, default=300, help="default: 300")
    parser.add_argument("--workers", type=int, default=4, help="processes; default: 4")
    parser.add_argument("--quota", type=int, default=10, help="calls a second; default: 10")
    parser.add_argument("--latency", type=float, default=0.05, help="seconds of a success; default: 0.05")
    parser.add_argument("--kind", choices=["bucket", "window"], default="bucket", help="default: bucket")
    parser.add_argument("--timeline", action="store_true", help="print the attempts of each second")
    options = parser.parse_args()
    if min(options.jobs, options.workers, options.quota) < 1 or options.latency < 0:
        parser.error("jobs, workers and quota must be at least 1, and the latency at least 0")
    return options


def _run(options: argparse.Namespace) -> list[Attempt]:
    with ExitStack() as owner:
        cluster = start_servers(owner)
        os.environ["OPENAI_BASE_URL"] = owner.enter_context(
            serving(Quota(options.quota, options.kind).answer)
        )
        broker = owner.enter_context(
            redis.Redis.from_url(os.environ["CELERY_BROKER_URL"], socket_timeout=None)
        )
        with celery.Celery("jobs") as app:
            for _ in range(options.jobs):
                app.send_task("job", [options.latency], ignore_result=True)
        start_worker(owner, cluster.folder, "python_sdks.job_worker", options.workers)
        attempts, left = list[Attempt](), options.jobs
        while left:
            if not (entry := broker.blpop("attempts", _PATIENCE)):
                sys.exit(f"{left} jobs are left, and none has run for {_PATIENCE} s")
            attempts.append(Attempt(*json.loads(entry[1])))
            left -= attempts[-1].is_last
        return sorted(attempts)


def _print_timeline(attempts: list[Attempt]) -> None:
    for second, group in groupby(attempts, lambda attempt: int(attempt.at - attempts[0].at)):
        within = list(group)
        waits = [attempt.wait for attempt in within if attempt.result not in ("done", "429")]
        advice = f"; retry_after {min(waits):.1f} to {max(waits):.1f} s" if waits else ""
        print(f"{second:3} s  {_counts([attempt.result for attempt in within])}{advice}")


def _counts(values: list[str]) -> str:
    return ", ".join(f"{value}: {count}" for value, count in sorted(Counter(values).items()))


def main() -> bool:
    options = _options()
    attempts = _run(options)
    if options.timeline:
        _print_timeline(attempts)
    retries = [str(attempt.retries) for attempt in attempts if attempt.result == "done"]
    lost, took, least = (
        options.jobs - len(retries),
        attempts[-1].at - attempts[0].at,
        options.jobs / options.quota,
    )
    print(f"attempts by result: {_counts([attempt.result for attempt in attempts])}")
    print(f"finished jobs by retries: {_counts(retries)}")
    print(f"{lost} of {options.jobs} jobs are lost after {took:.1f} s; the quota requires {least:.1f} s")
    return bool(lost <= 1 and took <= 2 * least)


if __name__ == "__main__":
    sys.exit(0 if main() else 1)

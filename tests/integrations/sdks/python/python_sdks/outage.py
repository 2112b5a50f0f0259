"""Sends the Celery job of docs/guide/queues.md while the dependency answers 503.

Fails if a job is lost.
"""

import argparse
import os
import sys
import time
from collections import Counter
from contextlib import ExitStack
from math import inf
from typing import Any

from judge.apis import APIS, Answer
from judge.server import serving

from .examples import load
from .servers import start_servers, start_worker

_MESSAGES = [{"role": "user", "content": "Hello"}]
_PATIENCE = 180


class Dependency:
    def __init__(self) -> None:
        self.down_until = -inf
        self.failures = 0
        self.successes = list[float]()

    def answer(self) -> Answer:
        if time.monotonic() < self.down_until:
            self.failures += 1
            return APIS["openai"]["overloaded"]
        self.successes.append(time.monotonic())
        return APIS["openai"]["ok"]


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("tests/integrations/sdks/python/outage", description=__doc__)
    parser.add_argument("--seconds", type=float, default=600, help="of the outage; default: 600")
    parser.add_argument("--jobs", type=int, default=100, help="they arrive in its first half; default: 100")
    parser.add_argument("--workers", type=int, default=4, help="processes; default: 4")
    options = parser.parse_args()
    if min(options.seconds, options.jobs, options.workers) < 1:
        parser.error("seconds, jobs and workers must be at least 1")
    return options


def main() -> bool:
    options, dependency = _options(), Dependency()
    with ExitStack() as owner:
        folder = start_servers(owner).folder
        os.environ["OPENAI_BASE_URL"] = owner.enter_context(serving(dependency.answer))
        page = load(owner, folder, "sdks")
        start_worker(owner, folder, page.__name__, options.workers)
        for job in [page.reply.delay(_MESSAGES) for _ in range(20)]:
            job.get(timeout=_PATIENCE)
        dependency.successes.clear()
        dependency.down_until = recovery = time.monotonic() + options.seconds
        jobs = list[Any]()
        for _ in range(options.jobs):
            jobs.append(page.reply.delay(_MESSAGES))
            time.sleep(options.seconds / 2 / options.jobs)
        deadline = recovery + max(page.DELAYS) + _PATIENCE
        while time.monotonic() < deadline and not all(job.ready() for job in jobs):
            time.sleep(1)
        states, rejected = Counter(job.state for job in jobs), page.model.status().rejected
        jobs.clear()  # Their finalizers need the broker.
    print(f"{dependency.failures} calls have failed, and {rejected} were rejected; jobs: {dict(states)}")
    if after := [at - recovery for at in dependency.successes]:
        first, median, last = after[0], after[len(after) // 2], after[-1]
        print(
            f"after the recovery, one job ends in {first:.0f} s, half in {median:.0f} s, all in {last:.0f} s"
        )
    return bool(states["SUCCESS"] == options.jobs and dependency.failures and rejected)


if __name__ == "__main__":
    sys.exit(0 if main() else 1)

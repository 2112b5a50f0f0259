"""Checks that a guarded call is right without options, with real nodes and processes."""

import argparse
import asyncio
import json
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from fnmatch import fnmatch
from functools import partial
from itertools import product
from random import Random
from subprocess import PIPE, Popen
from threading import Thread
from typing import Any

from conformance.cluster import Cluster, clean_environment
from conformance.expect import Json
from conformance.ports import HOST, reserve

from . import dependency, loads

BLOCKING, CANCELLING = ([sys.executable, "-m", f"defaults.{name}"] for name in ("blocking", "cancelling"))
PROCESSES = 3
# Whether a requirement holds, and its figures.
Finding = tuple[bool, str]


def _result(process: Popen[str], request: object) -> Any:
    output, log = process.communicate(json.dumps(request), timeout=600)
    assert process.returncode == 0, log
    return json.loads(output)


class Stage:
    """A cluster and a dependency, for checks that run side by side."""

    def __init__(self, owner: ExitStack, options: argparse.Namespace) -> None:
        self._owner, self._options = owner, options
        self._cluster = Cluster(owner, nodes=3 if options.idle_machine else 1)
        self._port, self._unused_port = reserve(owner), reserve(owner)
        Thread(target=asyncio.run, args=[dependency.serve(self._port)], daemon=True).start()

    def _start(self, program: Sequence[str], **variables: str) -> Popen[str]:
        environment = clean_environment() | self._cluster.environment | {"BRAMA_SERVICE": "shop"} | variables
        process = Popen(program, env=environment, stdin=PIPE, stdout=PIPE, stderr=PIPE, text=True)
        self._owner.callback(process.kill)
        return process

    def _run(self, program: Sequence[str], job: Json, **variables: str) -> Any:
        return _result(self._start(program, **variables), job)

    def _run_together(self, jobs: list[Json]) -> list[Json]:
        def prepare(job: Json) -> Popen[str]:
            process = self._start(CANCELLING)
            assert process.stdin
            assert process.stdout
            print(json.dumps(job), file=process.stdin, flush=True)
            assert process.stdout.readline() == "ready\n", process.communicate()[1]
            return process

        with ThreadPoolExecutor(len(jobs)) as pool:
            processes = list(pool.map(prepare, jobs))
            return list(pool.map(partial(_result, request=time.monotonic() + 1), processes))

    def _job(self, circuit: str, way: str, statuses: list[int], adaptive: bool = True) -> Json:
        urls = [f"http://{HOST}:{self._port}/{status}/1/0.02" for status in statuses]
        return {"circuit": circuit, "way": way, "urls": urls, "adaptive": adaptive}

    def _status(self, circuit: str) -> Json:
        answer = self._cluster.request("GET", f"/v1/circuits/{circuit}")
        return dict(answer.get("circuit", answer))

    def returned_500s(self, language: str, program: Sequence[str]) -> Iterator[Finding]:
        for way in ("returned", "raised"):
            name = f"{language}-{way}"
            sent = sum(self._run(program, self._job(name, way, [200] * 20 + [500] * 150))[20:])
            status = self._status(name)
            holds = sent <= 75 and status["condition"] != "healthy"
            yield holds, f"{language}, {way} 500s: {sent} of 150 sent, {status['condition']}"

    def revoked_key(self) -> Iterator[Finding]:
        with ThreadPoolExecutor() as pool:
            calls = pool.submit(self._run, BLOCKING, self._job("key", "adapter", [200] * 120 + [401] * 660))
            began = incident = None
            while not incident and not calls.done():
                time.sleep(1)
                status = self._status("key")
                began = began or (time.monotonic() - 1 if status.get("client_errors") else None)
                incident = status.get("incident")
            seconds = time.monotonic() - began if began else 0
        reason, rejected = (incident or {}).get("reason", "no incident"), calls.result().count(False)
        holds = "401" in reason and seconds <= 90 and not rejected
        yield holds, f"a revoked key: {rejected} rejected, after {seconds:.0f} s: {reason}"

    def deployment(self) -> Iterator[Finding]:
        self._run(BLOCKING, self._job("stock", "raised", [200] * 20, adaptive=False))
        rejected = self._run(BLOCKING, self._job("stock", "raised", ([404] * 9 + [200]) * 10)).count(False)
        yield not rejected, f"a deployment adds adaptive, and gets 404s: {rejected} of 100 rejected"

    def offline(self) -> Iterator[Finding]:
        statuses = Random(self._options.seed).choices((200, 400, 402, 404), (2, 1, 1, 1), k=290)
        job = self._job("offline", "raised", statuses)
        rejected = self._run(BLOCKING, job, BRAMA_ENDPOINTS=f"{HOST}:{self._unused_port}").count(False)
        yield not rejected, f"offline, 60 % client errors: {rejected} of {len(statuses)} rejected"

    def cancellations(self) -> Iterator[Finding]:
        # Together, they would need more processor time than a busy machine has.
        yield from self._play(loads.HARMLESS)
        yield from self._play(loads.HANGS)

    def _play(self, kinds: Sequence[loads.Load]) -> Iterator[Finding]:
        cases = list(product(kinds, ("adaptive", "built-in"), (1, PROCESSES)))
        names = [f"{load.__name__}-{policy}-{size}" for load, policy, size in cases]
        jobs: list[Json] = [{"port": self._port, "loads": {}} for _ in range(PROCESSES)]
        for number, (name, (load, policy, size)) in enumerate(zip(names, cases, strict=True)):
            random = Random(f"{self._options.seed} {name}")
            # On a busy machine, even quick calls can take a second.
            shape = loads.Shape.generate(random, timeout=1 if self._options.idle_machine else 4)
            for process in range(number // 2, number // 2 + size):
                plan = {"adaptive": policy == "adaptive", "calls": list(load(random, shape))}
                jobs[process % PROCESSES]["loads"][name] = plan
        results = self._run_together(jobs)
        for name, (load, _, size) in zip(names, cases, strict=True):
            counts = sum((Counter(result.get(name)) for result in results), Counter[str]())
            sent, cancelled, rejected = counts["sent"], counts["unfinished"], counts["rejected"]
            if load in loads.HANGS:
                made = 5 * loads.HANG_SECONDS * size
                limit = made * 35 // 100 if self._options.idle_machine else made * 3 // 4
                yield 0 < counts["hanging"] <= limit, f"{name}: {counts['hanging']} of {made} sent"
            else:
                timeouts = self._status(name)["totals"]["failures"]
                figures = f"{sent} sent, {cancelled} cancelled, {timeouts} timeouts, {rejected} rejected"
                yield cancelled > 0 and not (rejected or timeouts), f"{name}: {figures}"


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/conformance/defaults/run", description=__doc__)
    parser.add_argument("--idle-machine", action="store_true", help="three nodes, and the exact targets")
    parser.add_argument("--seed", type=int, default=1, help="of the generated loads (default: 1)")
    parser.add_argument("--only", default="*", metavar="PATTERN", help="e.g. cancellations, or '500s/*'")
    parser.add_argument("--go", help=argparse.SUPPRESS)
    parser.add_argument("--node", help=argparse.SUPPRESS)
    options = parser.parse_args()
    programs = {"python": BLOCKING, "go": [options.go], "javascript": ["node", options.node]}
    with ExitStack() as owner:
        stage = Stage(owner, options)
        checks: dict[str, Callable[[], Iterator[Finding]]] = {
            f"500s/{language}": partial(stage.returned_500s, language, program)
            for language, program in programs.items()
            if all(program)
        }
        others = (stage.deployment, stage.offline, stage.cancellations, stage.revoked_key)
        checks |= {check.__name__: check for check in others}
        chosen = [check for name, check in checks.items() if fnmatch(name, options.only)]
        if not chosen:
            parser.error(f"--only matches none of {', '.join(checks)}")
        failed = 0
        for findings in owner.enter_context(ThreadPoolExecutor(len(chosen))).map(lambda c: list(c()), chosen):
            for holds, figures in findings:
                print("ok     " if holds else "FAILED ", figures, flush=True)
                failed += not holds
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())

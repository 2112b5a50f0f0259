"""Checks that gunicorn, uvicorn and the services of examples/fleet behave as one breaker."""

import argparse
import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from statistics import median
from urllib.parse import quote

import brama
from conformance.cluster import Cluster, clean_environment
from conformance.expect import PATIENCE, Json, until
from conformance.ports import HOST, reserve
from fleet import Bank, Service

from .load import CIRCUIT, Load, Record, outcomes

NAME = {"identifier": CIRCUIT}
WORKERS, PROBES, OPENINGS, ATTEMPTS, LIMIT_MS = 4, 2, 10, 3, 100
DECISION_SECONDS = 5
OUTCOMES = {"paid": "successes", "failed": "failures", "rejected": "rejected"}
Member = Callable[[Load], Iterator[Record]]


def through_server(port: int, load: Load) -> Iterator[Record]:
    with closing(HTTPConnection(HOST, port, timeout=PATIENCE)) as connection:
        connection.request("GET", f"/?{quote(json.dumps(load))}")
        for line in connection.getresponse():
            yield Record(*json.loads(line))


def through_service(service: Service, load: Load) -> Iterator[Record]:
    """Each service has a bank of its own, which knows when its calls began and ended."""
    bank = service.bank
    for wanted in outcomes(load):
        bank.failing, bank.delay = wanted == "failures", load.call_seconds
        outcome = OUTCOMES[service.checkout()]
        yield Record(outcome, time.monotonic()) if outcome == "rejected" else Record(outcome, *bank.last_call)
        time.sleep(load.pause)


class Fleet:
    def __init__(self, owner: ExitStack, launchers: list[Path]) -> None:
        self.cluster = Cluster(owner, secure=True, elections=True)
        # On a slow machine, ten callers would leave the nodes no time for their heartbeats.
        os.nice(10)
        self.made: Counter[str] = Counter()
        self._owner = owner
        # A count opens the circuit for all. A run would stop only the member that fails.
        policy = {"failure_count_threshold": 1, "max_attempts": 1000, "expiry": {"never": True}}
        self.cluster.request("POST", "/v1/circuits", {"name": NAME})
        # Values by hand precede those that the services declare.
        self.request("PATCH", "/policy", {"policy": policy})
        variables = {key.removeprefix("BRAMA_"): value for key, value in self.cluster.environment.items()}
        client = brama.Client(
            variables["ENDPOINTS"],
            ca=variables["CA"],
            token_file=variables["TOKEN_FILE"],
            standalone=False,
            timeout=PATIENCE,
            unreachable_after=60,
        )
        self.circuit = owner.enter_context(client).circuit(CIRCUIT)
        self.circuit.register()
        # A worker of gunicorn serves one request at a time, so each gets one of these.
        gunicorn = self._serve(f"gunicorn --preload -w {WORKERS} -t 0 -b fd://{{}} mixed.app:wsgi")
        self._members = [gunicorn] * WORKERS + [self._serve("uvicorn --lifespan off --fd {} mixed.app:asgi")]
        environment = clean_environment() | self.cluster.environment | {"BRAMA_TIMEOUT": f"{PATIENCE:.0f}s"}
        services = [Service(owner, path, reserve(owner), Bank(owner), environment) for path in launchers]
        for service in services:
            service.await_start()
            self._members.append(partial(through_service, service))
        print("members: gunicorn, uvicorn,", ", ".join(service.language for service in services))

    def _serve(self, command: str) -> Member:
        with socket.create_server((HOST, 0)) as listener:
            arguments = [
                sys.executable,
                "-m",
                *command.format(listener.fileno()).split(),
                "--log-level=error",
            ]
            # gunicorn puts its control socket into one of these folders.
            folders = dict.fromkeys(("HOME", "XDG_RUNTIME_DIR"), str(self.cluster.folder))
            environment = clean_environment() | self.cluster.environment | folders
            server = subprocess.Popen(arguments, env=environment, pass_fds=[listener.fileno()])
            self._owner.callback(self._owner.enter_context(server).terminate)
            self.made["successes"] += 1  # The application makes a call when it is loaded.
            return partial(through_server, listener.getsockname()[1])

    def request(self, method: str, path: str = "", body: Json | None = None) -> Json:
        answer = self.cluster.request(method, f"/v1/circuits/{CIRCUIT}{path}", body)
        assert "error" not in answer, answer
        return answer

    @contextmanager
    def calling(
        self, call_seconds: float = 0, fail_every: int = 0, pause: float = 0.03
    ) -> Iterator[list[list[Record]]]:
        """All members make calls during the block. It gets the growing records of each."""
        stop = self.cluster.folder / "stop"
        stop.unlink(missing_ok=True)
        records: list[list[Record]] = [[] for _ in self._members]

        def collect(member: Member, own: list[Record]) -> None:
            for record in member(Load(str(stop), call_seconds, fail_every, pause)):
                own.append(record)

        with ThreadPoolExecutor(len(records)) as pool:
            results = pool.map(collect, self._members, records)
            try:
                until(lambda: all(records))
                yield records
            finally:
                stop.touch()
                list(results)
        self.made.update(record.outcome for own in records for record in own)


def await_all(records: list[list[Record]], outcome: str) -> None:
    until(lambda: [own[-1].outcome for own in records], [outcome] * len(records))


def open_by_a_failure(fleet: Fleet) -> float:
    """Returns when the failure was. If a stall has made it too old to count, another follows."""
    for _ in range(ATTEMPTS):
        with fleet.circuit.guard() as call:
            began = time.monotonic()
            call.fail("boom")
        fleet.made["failures"] += 1
        counted = {"totals": {"failures": fleet.made["failures"]}}
        until(lambda: fleet.request("GET")["circuit"], counted)
        # The leader decides in a later log entry than the one that counts the failure.
        with suppress(AssertionError):
            until(lambda: fleet.request("GET")["circuit"]["state"], "open", DECISION_SECONDS)
            return began
        print("a failure has counted only in the totals")
    raise AssertionError(f"none of {ATTEMPTS} failures has opened the circuit")


def check_openings(fleet: Fleet, idle_machine: bool) -> None:
    delays = []
    with fleet.calling(pause=0.01) as records:
        for opening in range(OPENINGS):
            if opening:
                # Otherwise "closed" could be the state before the last opening.
                until(lambda: fleet.circuit.state, "open")
                fleet.request("POST", "/reset", {})
            await_all(records, "successes")
            until(lambda: fleet.circuit.state, "closed")
            began = open_by_a_failure(fleet)
            await_all(records, "rejected")
            firsts = [next(r for r in own if r.outcome == "rejected" and r.began > began) for own in records]
            delays.append(1000 * (max(first.began for first in firsts) - began))
    print(f"all reject after {min(delays):.0f} to {max(delays):.0f} ms, median {median(delays):.0f} ms")
    assert max(delays) < LIMIT_MS or not idle_machine


def check_single_probe(fleet: Fleet) -> None:
    """All keep calling a dependency that fails. One call reaches it after the open period."""

    def failures() -> int:
        return int(fleet.request("GET")["circuit"]["totals"]["failures"])

    # All members reject since the last opening, and its failure is the last one.
    before = until(failures, fleet.made["failures"])
    with fleet.calling(call_seconds=0.3, fail_every=1) as records:
        fleet.request("POST", "/open", {"expiry": {"ms": 1}})
        until(failures, {"$min": before + 1})
        until(lambda: fleet.request("GET"), {"circuit": {"state": "open"}})
        await_all(records, "rejected")
    probes = sum(record.outcome != "rejected" for own in records for record in own)
    print(f"{probes} probe among {sum(map(len, records))} calls")
    assert probes == 1


def check_probes(fleet: Fleet) -> None:
    policy = {"half_open_max_probes": PROBES, "half_open_successes": 1_000_000}
    fleet.request("PATCH", "/policy", {"policy": policy})
    fleet.request("POST", "/open", {"expiry": {"ms": 1}})
    with fleet.calling(call_seconds=0.2) as records:
        until(lambda: fleet.request("GET"), {"circuit": {"probe_successes": {"$min": 20}}})
    probes = [record for own in records for record in own if record.outcome == "successes"]
    most = max(sum(other.began <= probe.began < other.ended for other in probes) for probe in probes)
    print(f"{len(probes)} probes, at most {most} at a time")
    assert most <= PROBES


def check_totals(fleet: Fleet) -> None:
    def await_failures() -> None:
        known = fleet.request("GET")["circuit"]["totals"]["failures"]
        until(lambda: fleet.request("GET")["circuit"]["totals"], {"failures": {"$min": known + 100}})

    fleet.request("PATCH", "/policy", {"policy": {"failure_count_threshold": 100_000}})
    fleet.request("POST", "/reset", {})
    with fleet.calling(fail_every=5):
        await_failures()
        fleet.cluster.kill_leader()
        await_failures()
    until(lambda: fleet.request("GET")["circuit"]["totals"], dict(fleet.made))
    print(f"exact totals after the leader was killed: {dict(fleet.made)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--idle-machine", action="store_true", help="apply the time limit to each opening")
    parser.add_argument("launchers", nargs="*", type=Path, help="the services of examples/fleet")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with ExitStack() as owner:
        fleet = Fleet(owner, options.launchers)
        check_openings(fleet, options.idle_machine)
        check_single_probe(fleet)
        check_probes(fleet)
        check_totals(fleet)


if __name__ == "__main__":
    main()

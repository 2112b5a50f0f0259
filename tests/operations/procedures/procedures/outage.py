"""Upgrades a cluster of the last release node by node, while its dependencies are down.

One more dependency fails at each step. No report, event, page or kept setting may be lost.
"""

import json
import logging
import os
import shutil
import signal
import sys
import tempfile
import threading
import traceback
from collections import Counter
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import brama
from conformance.expect import Json, until

from .receiver import Pager
from .site import PATIENCE, Node, Site

_ADAPTIVE, _CLASSIC = brama.Policy(adaptive=True), brama.Policy(expiry=1)
# Those that fail on the last release, after each of the three nodes, and at the new level.
_FAILING = [{f"adaptive-{step}": _ADAPTIVE, f"classic-{step}": _CLASSIC} for step in range(5)]
_POLICIES = {"healthy": _ADAPTIVE} | {name: policy for step in _FAILING for name, policy in step.items()}
_JOB = "nightly-job"


class _Fleet:
    """Replicas that call each dependency, and count their calls as the cluster must."""

    def __init__(self, owner: ExitStack, site: Site) -> None:
        self.down: frozenset[str] = frozenset()
        self._stopped = threading.Event()
        self._replicas: list[tuple[brama.Client, threading.Thread, Counter[tuple[str, str]]]] = []
        token = site.folder / "service.token"
        site.run("token", "create", "service", "--role", "report", "--out", token)
        for first in range(3):  # Each begins on another node.
            endpoints = site.all_endpoints[first:] + site.all_endpoints[:first]
            client = brama.Client(endpoints, service="shop", ca=str(site.ca), token_file=str(token))
            owner.callback(client.close, timeout=1)
            circuits = {name: client.circuit(name, policy) for name, policy in _POLICIES.items()}
            calls = Counter[tuple[str, str]]()
            thread = threading.Thread(target=self._work, args=(circuits, calls))
            thread.start()
            owner.callback(thread.join)
            owner.callback(self._stopped.set)
            self._replicas.append((client, thread, calls))

    def stop(self) -> Counter[tuple[str, str]]:
        """Returns the number of calls by circuit and kind, after the cluster has taken all."""
        self._stopped.set()
        total = Counter[tuple[str, str]]()
        for client, thread, calls in self._replicas:
            thread.join()
            assert client.flush(PATIENCE), "the cluster has not taken all reports"
            total += calls
        return total

    def _work(self, circuits: Mapping[str, brama.Circuit], calls: Counter[tuple[str, str]]) -> None:
        while not self._stopped.wait(0.1):
            for name, circuit in circuits.items():
                kind = "rejected"
                with suppress(brama.Rejected, ConnectionError), circuit.guard():
                    kind = "failures" if name in self.down else "successes"
                    if kind == "failures":
                        raise ConnectionError("the dependency is down")
                calls[name, kind] += 1


class _Upgrade:
    """Begins with a cluster, a subscriber and a fleet of the last release."""

    def __init__(self, owner: ExitStack, site: Site) -> None:
        self._site, self._old = site, site.program
        for node in site.nodes:
            site.start(node)
        for node in site.nodes:
            until(partial(site.passes, node, "readyz"), patience=PATIENCE)
        self._kept = self._keep_settings()
        self._pager, self._late_pager = Pager(owner), Pager(owner)
        for name, pager in {"pager": self._pager, "late": self._late_pager}.items():
            flags = "--format", "pagerduty", "--routing-key", "0" * 32, "--resolve-after", "3s"
            site.run("webhook", "add", name, pager.url, *flags)
        site.insist("webhook", "pause", "late")  # Its backlog must outlast the upgrade.
        self._events = site.folder / "events.json"
        self._subscriber = site.follow(self._events, "events", "--from", "oldest", "--json")
        self._fleet = _Fleet(owner, site)
        until(partial(self._totals, "healthy"), {"successes": {"$min": 30}}, PATIENCE)

    def play(self, newest: str) -> None:
        site, failing = self._site, iter(_FAILING)
        self._fail(next(failing))
        until(lambda: bool(site.insist("audit")), patience=PATIENCE)
        audit = site.insist("audit")
        leader = site.insist("cluster", "status", on=site.nodes[0])[0].get("leader_id")
        site.program = newest
        for node in sorted(site.nodes, key=lambda node: node.id == leader):
            site.stop(node)
            site.start(node)
            until(partial(site.passes, node, "readyz"), patience=PATIENCE)
            self._fail(next(failing))
        site.insist("cluster", "upgrade")
        status = site.insist("cluster", "status", on=site.nodes[0])[0]
        assert status["feature_level"] == status["newest_feature_level"], status
        self._fail(next(failing))

        self._check_pages()
        self._check_reports()
        self._check_kept_settings()
        self._check_events(audit)

    def _keep_settings(self) -> Json:
        """Lets the cleanup remove a circuit that an operator has configured."""
        site = self._site
        site.insist("register", _JOB, "--metadata", "team=pay", "--if-exists", "keep")
        site.insist("configure", _JOB, "--max-attempts", "7", "--class", "404=ignored")
        times = "--inactive-threshold", "--configured-inactive-threshold", "--cleanup-interval"
        site.insist("configure", *(f"{flag}=1s" for flag in times))
        until(lambda: len(site.insist("list", "--kept")), 1, PATIENCE)
        site.insist("configure", *(f"{flag}=1h" for flag in times))
        return site.insist("list", "--kept")[0]

    def _fail(self, names: Mapping[str, brama.Policy]) -> None:
        """Each outage pages, and no earlier page has ended."""
        self._fleet.down |= frozenset(names)
        until(self._pager.alerts, [(name, "trigger") for name in sorted(self._fleet.down)], PATIENCE)

    def _check_pages(self) -> None:
        """The recovery resolves each page with the key that has triggered it."""
        site, names = self._site, sorted(self._fleet.down)
        site.insist("webhook", "resume", "late")
        until(self._late_pager.alerts, self._pager.alerts(), PATIENCE)
        self._fleet.down = frozenset()
        for pager in (self._pager, self._late_pager):
            until(pager.alerts, [(name, "trigger", "resolve") for name in names], PATIENCE)
        for node in site.nodes:
            until(partial(self._with_incidents, node), names, PATIENCE)

    def _check_reports(self) -> None:
        calls = self._fleet.stop()
        for name in _POLICIES:
            expected = {kind: calls[name, kind] for kind in ("successes", "failures", "rejected")}
            # A permit that arrives too late is returned as an ignored probe, which was no call.
            found = {kind: count for kind, count in self._totals(name).items() if kind != "ignored"}
            assert found == expected, f"{name} has {found}, and not {expected}"

    def _check_kept_settings(self) -> None:
        site = self._site
        for node in site.nodes:
            [kept] = site.insist("list", "--kept", on=node)
            until(partial(dict, kept), self._kept, patience=0)
        site.insist("register", _JOB, "--if-exists", "keep")
        policy = {"max_attempts": 7, "classes": {"404": {"ignored": True}}}
        until(lambda: self._status(_JOB), {"metadata": {"team": "pay"}, "policy": policy}, patience=0)

    def _check_events(self, audit: list[Json]) -> None:
        """The subscriber has got each event once, and each node still has them all."""
        site = self._site
        last = site.insist("open", _JOB)[0]["circuit"]["revision"]

        def followed() -> list[Json]:
            assert self._subscriber.poll() is None, "the subscriber has ended"
            lines = self._events.read_text().split("\n")[:-1]
            return [event for line in lines if (event := json.loads(line)["event"])["revision"] <= last]

        until(lambda: followed()[-1]["revision"], last, PATIENCE)
        events = followed()
        assert [event["revision"] for event in events] == list(range(1, last + 1)), "the events have a gap"
        site.program = self._old  # The same program prints the same fields.
        for node in site.nodes:
            stored = site.insist("events", "--from", "oldest", "--count", last, on=node)
            assert [line["event"] for line in stored] == events, f"node {node.id} has other events"
            found = site.insist("audit", on=node)
            lost = [event for event in audit if event not in found]
            assert not lost, f"the audit of node {node.id} lacks {lost}"

    def _with_incidents(self, node: Node) -> list[str]:
        rows = self._site.insist("incidents", on=node)
        return sorted({row["name"]["identifier"] for row in rows if "incident" in row})

    def _status(self, name: str) -> Json:
        return dict(self._site.insist("status", name)[0]["circuit"])

    def _totals(self, name: str) -> Json:
        return dict(self._status(name)["totals"])


def main() -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    folder = Path(tempfile.mkdtemp(prefix="brama-outage-"))
    with ExitStack() as owner:
        try:
            site = Site(owner, folder, os.environ["BRAMA_OLD_BIN"], spares=0, has_backup_dir=False)
            logging.basicConfig(filename=folder / "clients.log", format="%(asctime)s %(message)s")
            _Upgrade(owner, site).play(os.environ["BRAMA_BIN"])
        except Exception:
            print(f"FAILED  an upgrade during an outage\n{traceback.format_exc()}  logs: {folder}")
            return 1
    shutil.rmtree(folder)
    print("ok      an upgrade during an outage loses no report, event, page or kept setting")
    return 0


if __name__ == "__main__":
    sys.exit(main())

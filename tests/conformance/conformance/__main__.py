"""Runs the scenarios against one driver, side by side."""

import argparse
import json
import os
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from fnmatch import fnmatch
from pathlib import Path

from . import hosts
from .cluster import Cluster
from .driver import Driver
from .expect import PATIENCE, Json
from .scenario import Run

_SCENARIOS = Path(__file__).parent.parent / "scenarios"
# The duties in which a client meets several nodes, or a follower.
_ACROSS_NODES = ("sessions/", "subscriptions/", "watch/")
# Rough times of steps that take seconds, for the order of the scenarios.
_LONG_STEPS_MS = {
    "use_circuits": 10_000,
    "kill_leader": 6_000,
    "cut_off": 4_000,
    "reasons": 3_000,
    "fan_out": 2_000,
}


def _optional_features(name: str) -> set[str]:
    """The optional features of the protocol that a scenario needs."""
    optional = json.loads((_SCENARIOS.parent / "optional.json").read_bytes())
    return {
        feature for feature, patterns in optional.items() if any(fnmatch(name, each) for each in patterns)
    }


def _shared_nodes(name: str, scenario: Json) -> int:
    """The size of the cluster that a scenario shares with others. It is 0 if it has its own."""
    if "cluster" in scenario:
        return 0
    return 3 if name.startswith(_ACROSS_NODES) or len(scenario.get("clients", ())) > 1 else 1


def _expected_ms(scenario: Json) -> int:
    """The times that the steps name, without the time of requests."""
    return sum(step.get("ms", _LONG_STEPS_MS.get(step["op"], 0)) for step in scenario["steps"])


def _play(name: str, scenario: Json, shared: Cluster | None, options: argparse.Namespace) -> bool:
    began, run = time.monotonic(), None
    with ExitStack() as owner:
        try:
            elections = any(step["op"] == "kill_leader" for step in scenario["steps"])
            cluster = shared or Cluster(owner, elections=elections, **scenario["cluster"])
            run = Run(owner, cluster, options.driver, options.patience)
            run.play(scenario)
        except Exception as error:
            logs = "".join(driver.log() for driver in run.drivers.values()) if run else ""
            position = run.position if run else "the start of its cluster"
            print(f"FAILED  {name}\n  at {position}\n  {type(error).__name__}: {error}\n{logs}", flush=True)
            # scripts/test lists this file at its end.
            with open(os.environ.get("BRAMA_FAILED", os.devnull), "a") as failed:
                print(f"conformance: {name}, at {position}: {error!r:.300}", file=failed)
            return False
    print(f"ok      {name} ({time.monotonic() - began:.1f} s)\n", end="", flush=True)
    return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/conformance/run", description=__doc__)
    parser.add_argument("--only", action="append", metavar="PATTERN", help="e.g. 'probes/*'; may be repeated")
    parser.add_argument("--jobs", type=int, default=6, help="scenarios at a time (default: 6)")
    parser.add_argument("--patience", type=float, default=PATIENCE, help="seconds for each `until`")
    parser.add_argument("driver", nargs="+", help="the command of the driver")
    options = parser.parse_args()
    scenarios = {
        f"{file.stem}/{name}": scenario
        for file in sorted(_SCENARIOS.glob("*.json"))
        for name, scenario in json.loads(file.read_bytes()).items()
        if any(fnmatch(f"{file.stem}/{name}", pattern) for pattern in options.only or ["*"])
    }
    if not scenarios:
        parser.error("no scenario matches --only")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with ExitStack() as owner:
        answer = Driver(owner, options.driver, {}).ask("features")
        features, lacks = answer["features"], answer.get("lacks", ())
        features += ["hosts"] if hosts.is_possible() else []
        sizes = {name: _shared_nodes(name, scenario) for name, scenario in scenarios.items()}
        owners = {1: owner, 3: owner.enter_context(ExitStack())}
        settings = [f"http.allowed_hosts={hosts.NAME}"]
        shared = {size: Cluster(owners[size], size, settings=settings) for size in set(sizes.values()) - {0}}
        pool = ThreadPoolExecutor(options.jobs)
        owner.callback(pool.shutdown, cancel_futures=True)
        runs = {}
        # The longest come first, so that none of them runs alone at the end.
        for name in sorted(scenarios, key=lambda name: (-_expected_ms(scenarios[name]), -sizes[name])):
            scenario = scenarios[name]
            missing = set(scenario.get("needs", ())).difference(features)
            missing |= _optional_features(name).intersection(lacks)
            if missing:
                print(f"skipped {name} (needs {', '.join(sorted(missing))})")
            else:
                runs[name] = pool.submit(_play, name, scenario, shared.get(sizes[name]), options)
        # Idle nodes cost processor time too.
        wait([run for name, run in runs.items() if sizes[name] == 3])
        owners[3].close()
        passed = sum(run.result() for run in runs.values())
    print(f"{passed} passed, {len(runs) - passed} failed, {len(scenarios) - len(runs)} skipped")
    return int(passed < len(runs))


if __name__ == "__main__":
    sys.exit(main())

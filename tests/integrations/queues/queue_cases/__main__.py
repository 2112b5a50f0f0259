"""Runs the cases with one node and one broker of each kind, and prints a line for each."""

import argparse
import signal
import sys
import threading
import traceback
from contextlib import ExitStack
from fnmatch import fnmatch
from itertools import zip_longest

from conformance.cluster import Cluster

from .broker import Broker
from .cases import LONG, SHORT, Case
from .copies import COPIES
from .fleet import Fleet
from .jetstream import JetStream
from .rabbitmq import RabbitMq


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("tests/integrations/queues/run")
    parser.add_argument("--long", action="store_true")
    parser.add_argument("--timeline", action="store_true")
    parser.add_argument("patterns", nargs="*", default=["*"])
    return parser.parse_args()


def main() -> bool:
    options, passed = _options(), list[str]()
    # The servers must also end if a signal ends this process.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    common, special = (LONG, []) if options.long else (SHORT, COPIES)
    groups = [
        [
            (kind, name, case)
            for kind in (RabbitMq, JetStream)
            for name, case in ((of_both or {}) | (of_each or {}).get(kind, {})).items()
            if any(fnmatch(f"{kind.name}/{name}", pattern) for pattern in options.patterns)
        ]
        for of_both, of_each in zip_longest(common, special)
    ]
    if not any(groups):
        sys.exit(f"no case matches {options.patterns}")

    def run(own: ExitStack, broker: Broker, name: str, case: Case) -> None:
        fleet, title = Fleet(own, cluster, broker, name), f"{broker.name}/{name}"
        try:
            with own:
                lines = [f"ok    {title}: {case(fleet)}"]
            passed.append(title)
        except Exception:
            lines = [f"FAIL  {title}: {traceback.format_exc()}"]
        if options.timeline or title not in passed:
            lines += [f"  {at:5.1f} s  {text}" for at, text in fleet.timeline]
        print("\n".join(lines) + "\n", end="", flush=True)

    with ExitStack() as owner:
        cluster = Cluster(owner, nodes=1)
        kinds = {kind for group in groups for kind, _, _ in group}
        brokers = {kind: kind(owner, cluster.folder) for kind in kinds}
        for group in groups:
            threads = [
                threading.Thread(
                    target=run,
                    args=(owner.enter_context(ExitStack()), brokers[kind], name, case),
                    daemon=True,
                )
                for kind, name, case in group
            ]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
    return len(passed) == sum(map(len, groups))


if __name__ == "__main__":
    sys.exit(0 if main() else 1)

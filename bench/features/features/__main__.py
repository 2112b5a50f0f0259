"""Measures the processor time and the memory of each feature, through each interface.

It prints a table for three nodes with many circuits, and one for a node with days of history.
A cell has the time of all nodes without their idle use, plus that of the command or the proxy.
Exit codes: 0 measured; 1 a row has failed, or its answer has a wrong size.
"""

import argparse
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack

from . import dashboard, data, past, proxy, reads, writes
from .cluster import Cluster, free_ports
from .meter import Cost, Meter
from .table import markdown

Columns = dict[int, dict[str, Cost | None]]

# Between two stages, the history stores the minute. All sizes share that wait.
STAGES = [
    [writes.fill],
    [
        reads.circuits,
        reads.events,
        reads.recent_past,
        dashboard.first_page,
        reads.clients,
        writes.single_calls,
        proxy.requests,
        writes.policies,
        writes.modes,
    ],
    [reads.audit_after_bulk, data.backups],
]


def sizes(text: str) -> list[int]:
    return sorted({int(part) for part in text.split(",")} - {0})


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "scripts/bench features", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--circuits", type=sizes, default="1000,10000,100000", help="multiples of 100, or 0 (%(default)s)")
    add("--days", type=sizes, default="1,14", help="lengths of the history, or 0 (%(default)s)")
    add("--past-circuits", type=int, default=100, help="circuits with that history (%(default)s)")
    add("--only", default="", help="of the rows that read, only those with one of these texts: gRPC,audit")
    add("--first-port", type=int, default=24_000, help="where the search for free ports begins (%(default)s)")
    add("--quick", action="store_true", help="check the answers: no repetitions, no waits, no valid figures")
    options = parser.parse_args()
    if any(n % 100 or not 100 <= n <= 100_000 for n in options.circuits):
        parser.error("--circuits takes multiples of 100, up to 100000")
    if any(not 1 <= days <= 14 for days in options.days):
        parser.error("--days takes 1 to 14, since a node keeps 14 days")
    if not 2 <= options.past_circuits <= 300:
        parser.error("--past-circuits takes 2 to 300")
    return options


def measure_circuits(options: argparse.Namespace, ports: Iterator[int]) -> Columns:
    with ExitStack() as owner:
        meters = {}
        for n in options.circuits:
            meters[n] = Meter(Cluster(owner, ports, [1, 2, 3]), options.only.split(","), options.quick)
            meters[n].cluster.start(1, 2, 3)
        for stage in STAGES:
            for n, meter in reversed(meters.items()):
                print(f"== {n:,} circuits", file=sys.stderr)
                for rows in stage:
                    meter.cluster.http.close()
                    rows(meter, n)
            if meters and stage is not STAGES[-1] and not options.quick:
                time.sleep(63 - time.time() % 60)
        return {n: meter.rows for n, meter in meters.items()}


def measure_days(options: argparse.Namespace, ports: Iterator[int]) -> Columns:
    columns = {}
    for days in options.days:
        print(f"== {days} days", file=sys.stderr)
        with ExitStack() as owner:
            meter = Meter(Cluster(owner, ports, [1]), options.only.split(","), options.quick)
            past.whole_period(meter, days, options.past_circuits)
            columns[days] = meter.rows
    return columns


def main() -> int:
    options = parse_options()
    # So that the nodes end, too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    ports, has_failed = free_ports(options.first_port), False
    for unit, measure in [("circuits", measure_circuits), ("d of history", measure_days)]:
        if columns := measure(options, ports):
            print(markdown(unit, columns), flush=True)
            has_failed |= any(None in column.values() for column in columns.values())
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())

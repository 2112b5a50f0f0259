"""The rows of a node with days of history, which `brama-bench past` has written."""

import os
import subprocess

from .meter import Meter, at_least, count, number
from .process import PATIENCE, pauses

DAY_MINUTES = 24 * 60
# What `brama-bench past` gives each circuit. An operator ends each incident.
CALLS_A_MINUTE, INCIDENTS_A_DAY = 10, 4
NAME = r"past / host-\d+"


def whole_period(meter: Meter, days: int, circuits: int) -> None:
    """Each question is about all days. The period is longer, since time passes during the rows."""
    cluster = meter.cluster
    generate = ["past", str(cluster.folder / "1"), f"--days={days}", f"--circuits={circuits}"]
    subprocess.run([os.environ["BRAMA_BENCH"], *generate], check=True, timeout=3 * PATIENCE)
    minutes, of_one = days * DAY_MINUTES, days * INCIDENTS_A_DAY
    since, since_ms = f"--since={days + 1}d", (days + 1) * DAY_MINUTES * 60_000
    name, sample = {"scope": "past", "identifier": "host-1"}, ["host-1", "--scope=past", since]

    def start(node: int) -> int:
        """Returns when the node has the history, and has checked it."""
        cluster.start(node)
        for _ in pauses(f"history on node {node}", 0.25):
            metrics = cluster.get(node, "/metrics")
            # A new node makes the newest minutes from its event log, and copies only the others.
            copied, made = (
                number(rf'^brama_history_minutes_total{{from="{source}"}} (\d+)', metrics)
                for source in ("nodes", "events")
            )
            if (found := number(r"^brama_history_days (\d+)", metrics)) and node == 1:
                break
            if (found := copied + made) >= minutes:
                break
        return found

    def calls(*command: str) -> int:
        return number(r"^past / host-1: .*?([\d,]+) calls", meter.cli(*command, *sample))

    meter.write("a node starts, and checks its history", lambda: start(1), range(days, days + 2))
    meter.settle()
    all_calls = minutes * CALLS_A_MINUTE
    meter.write("`history NAME`, the first time", lambda: calls("history"), all_calls)
    meter.read("`history NAME`", lambda: calls("history"), all_calls)
    meter.read(
        "`try-policy NAME`, failures in a row", lambda: calls("try-policy", "--max-attempts=3"), all_calls
    )
    by_rate = ["try-policy", "--failure-rate-threshold=50%", "--window=5m"]
    meter.read("`try-policy NAME`, a rate", lambda: calls(*by_rate), all_calls)
    meter.read_cli("`incidents NAME`", ["incidents", *sample], NAME, of_one)
    meter.read_cli("`incidents`", ["incidents", since], NAME, of_one * circuits)
    meter.read_cli("`audit`", ["audit", since], NAME, of_one * circuits)

    path = f"/v1/circuits/host-1/%s?scope=past&since_ms={since_ms}"
    request, page = {"name": name, "since_ms": since_ms}, min(of_one * circuits, 1000)
    meter.read_api("history", path % "history", "History/Read", request, "periods", range(50, 301))
    meter.read_api(
        "incidents of one", path % "incidents", "Monitor/ListIncidents", request, "incidents", of_one
    )
    audit, request = f"/v1/audit?since_ms={since_ms}", {"since_ms": since_ms}
    meter.read_api("a page of the audit", audit, "History/Audit", request, "events", range(page, page + 2))

    backup = str(cluster.folder / "backup")
    save = ["backup", backup, "--history"]
    meter.write("`backup --history`", lambda: count(rf"^ *circuits +{circuits}$", meter.cli(*save)), 1)
    if not meter.is_quick:
        meter.write("a new node copies the history", lambda: start(2), at_least(minutes))
    cluster.stop(*sorted(cluster.nodes, reverse=True))
    restore = ["restore", backup, *cluster.flags(1, "restored")]
    restored = r"history_minutes +([\d,]+)"
    meter.write("`restore`, with history", lambda: number(restored, meter.cli(*restore)), at_least(minutes))

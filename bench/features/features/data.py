"""Backups and starts of a cluster with `n` circuits. These rows come last, since they end it."""

import json

from .circuits import NAME
from .meter import Meter, number

CIRCUITS = r"^ *circuits +([\d,]+)"


def backups(meter: Meter, n: int) -> None:
    cluster = meter.cluster
    backup, with_history = str(cluster.folder / "backup"), str(cluster.folder / "with-history")
    meter.write("`backup`", lambda: number(CIRCUITS, meter.cli("backup", backup)), n)
    meter.read(
        "`backup --history`", lambda: number(CIRCUITS, meter.cli("backup", with_history, "--history")), n
    )

    def start(node: int) -> int:
        cluster.start(node)
        return int(json.loads(cluster.get(node, "/v1/cluster"))["circuits"])

    cluster.stop(3)
    meter.settle()
    meter.write("a node restarts", lambda: start(3), n)
    meter.write("a new node joins", lambda: start(4), n)
    cluster.stop(*sorted(cluster.nodes, reverse=True))
    meter.read("`inspect --summary`", lambda: number(CIRCUITS, meter.cli("inspect", backup, "--summary")), n)
    meter.read_cli("`inspect`", ["inspect", backup], NAME, n)
    restore = ["restore", backup, *cluster.flags(1, "restored")]
    meter.write("`restore`", lambda: number(CIRCUITS, meter.cli(*restore)), n)

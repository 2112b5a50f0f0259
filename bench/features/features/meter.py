"""Measures the rows of one cluster."""

import re
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from .api import CALL_ERRORS
from .cluster import Cluster
from .process import RowError, Use, has_background_work, peak_mib, processor_seconds, reset_peak, run

ATTEMPTS = 3
# A row that takes more processor time is not repeated.
SLOW_SECONDS = 3
# The followers apply a write a little later.
FOLLOWERS_SECONDS = 0.2
# A write that takes more CPU time is measured until the nodes are idle again.
BULK_SECONDS = 0.03
SAMPLE_SECONDS = 0.25
# The calls in an attempt, if one is too short to be measured.
SMALL_CALLS = 100

# The number of items that an answer must have.
Size = int | range


def at_least(least: int) -> range:
    return range(least, sys.maxsize)


@dataclass(frozen=True)
class Cost:
    """What all nodes together and the command have used. The memory is that of the largest node."""

    nodes: Use
    command: Use

    @property
    def seconds(self) -> float:
        return self.nodes.seconds + self.command.seconds


class Meter:
    """A row's work returns the size of its answer. If that is wrong, the row has no cost."""

    def __init__(self, cluster: Cluster, only: Sequence[str], is_quick: bool) -> None:
        self.cluster, self.is_quick, self._only = cluster, is_quick, only
        self.rows: dict[str, Cost | None] = {}
        # What the commands of the current attempt have used.
        self.command = Use()
        self._idle_samples: list[float] = []

    def read(self, row: str, work: Callable[[], int], size: Size, calls: int = 1) -> None:
        """The least of some attempts. With `calls`, each has that many, and the cost is of one."""
        if any(text in row for text in self._only):
            self._measure(row, work, size, ATTEMPTS, min(calls, 2) if self.is_quick else calls, 0)

    def write(self, row: str, work: Callable[[], int], size: Size, attempts: int = 1) -> None:
        """A row that changes the cluster. It always runs, since later rows depend on it."""
        self._measure(row, work, size, attempts, 1, FOLLOWERS_SECONDS)

    def cli(self, *arguments: str, code: int = 0, until: str = "") -> str:
        text, use = run(arguments, self.cluster.environment, code, until)
        self.command = Use(self.command.seconds + use.seconds, max(self.command.mib, use.mib))
        return text

    def read_cli(
        self, row: str, arguments: Sequence[str], item: str, size: Size, code: int = 0, until: str = ""
    ) -> None:
        """A command whose output matches the pattern `item` that many times."""
        self.read(row, lambda: count(item, self.cli(*arguments, code=code, until=until)), size)

    def read_api(
        self, row: str, path: str, method: str, request: Mapping[str, object], items: str, size: Size
    ) -> None:
        """The same call with HTTP and with gRPC. The field `items` of the response is a list."""
        http, grpc = self.cluster.http, self.cluster.grpc
        calls = SMALL_CALLS if size == 1 else 3
        self.read(f"HTTP: {row}", lambda: len(http.json(path)[items]), size, calls)
        self.read(f"gRPC: {row}", lambda: len(getattr(grpc.call(method, request), items)), size, calls)

    def settle(self) -> None:
        """Waits for the end of work in the background."""
        cores: list[float] = []
        while not self.is_quick and len(cores) < 240:
            cores.append(self._sample(SAMPLE_SECONDS))
            is_steady = len(cores) >= 3 and max(cores[-2:]) <= 1.5 * min(cores) + 0.02 and cores[-1] < 0.3
            if is_steady and not any(has_background_work(node.pid) for node in self.cluster.nodes.values()):
                break

    def note_idle(self, row: str) -> None:
        self.settle()
        self.rows[row] = Cost(Use(self._sample(0.1 if self.is_quick else 2), self._node_mib()), Use())

    def _sample(self, seconds: float) -> float:
        """The cores that the nodes use."""
        before, began = self._node_seconds(), time.monotonic()
        time.sleep(seconds)
        cores = (self._node_seconds() - before) / (time.monotonic() - began)
        # The least of the whole run. One with work in the background would make rows look cheap.
        self._idle_samples.append(cores / max(1, len(self.cluster.nodes)))
        return cores

    def _measure(
        self, row: str, work: Callable[[], int], size: Size, attempts: int, calls: int, wait: float
    ) -> None:
        # The node closes a connection that was idle during other rows.
        self.cluster.http.close()
        try:
            costs = [self._attempt(work, size, calls, wait)]
            while len(costs) < attempts and costs[0].seconds < SLOW_SECONDS and not self.is_quick:
                costs.append(self._attempt(work, size, calls, wait))
        except CALL_ERRORS as error:
            self.rows[row] = None
            print(f"{row}: FAILS: {error}", file=sys.stderr)
            return
        self.rows[row] = least = min(costs, key=lambda cost: cost.seconds)
        print(f"{row}: {least.seconds * 1000:.2f} ms", file=sys.stderr)

    def _attempt(self, work: Callable[[], int], size: Size, calls: int, wait: float) -> Cost:
        for node in self.cluster.nodes.values():
            reset_peak(node.pid)
        self.command = Use()
        before, began = self._node_seconds(), time.monotonic()
        for _ in range(calls):
            found = work()
            if found not in (size if isinstance(size, range) else [size]):
                raise RowError(f"the answer has the size {found}, and not {size}")
        time.sleep(0 if self.is_quick else wait)
        # The history records a write in the background. Without that work, only long writes would
        # include their share of it.
        if wait and self._node_seconds() - before > BULK_SECONDS:
            self.settle()
        idle = min(self._idle_samples, default=0) * len(self.cluster.nodes) * (time.monotonic() - began)
        nodes = Use(max(0, self._node_seconds() - before - idle) / calls, self._node_mib())
        return Cost(nodes, Use(self.command.seconds / calls, self.command.mib))

    def _node_seconds(self) -> float:
        return sum(processor_seconds(node.pid) for node in self.cluster.nodes.values())

    def _node_mib(self) -> float:
        return max((peak_mib(node.pid) for node in self.cluster.nodes.values()), default=0)


def count(pattern: str, text: str) -> int:
    return len(re.findall(pattern, text, re.MULTILINE))


def number(pattern: str, text: str) -> int:
    """The number that the first group of the pattern finds."""
    if not (found := re.search(pattern, text, re.MULTILINE)):
        raise RowError(f"no {pattern!r} in {text[-500:]!r}")
    return int(found[1].replace(",", ""))

"""Asks other nodes for views while the current node is silent or has no quorum.

Each request runs in a short-lived thread, and a node gets one request at a time. See "A silent
node" and "Modes without a quorum" in docs/internals/protocol.md.
"""

from contextlib import closing, suppress
from math import inf

from .._admission.gate import Gate
from .._base.clock import real_time
from .._errors import ClusterError
from .._transport import Redirected
from .._transport.connection import Connection
from .._transport.nodes import Node
from .feed import POLL_SECONDS
from .link import Link
from .threads import Threads

_MIN_SILENCE, _MAX_SILENCE = 0.025, 0.25


class NodeSearch:
    def __init__(self, link: Link, threads: Threads) -> None:
        self._link, self._shared, self._threads = link, link.shared, threads
        self._asking: set[Connection] = set()
        # Until these times, a node gets no question about circuits that it was asked about.
        self._rests: dict[Node, float] = {}
        # When the nodes have last said that they have no quorum.
        self._refusals: dict[Node, float] = {}

    def on_wait(self, seconds: float, now: float) -> float:
        """A call waits for a view, for `seconds` in all. Returns when to call this again.

        Needs the lock of the client.
        """
        link = self._link
        limit = min(max(seconds / 3, _MIN_SILENCE), _MAX_SILENCE)
        if link.streaming or now < link.quorum_at + POLL_SECONDS:
            return now + limit
        silences = {connection.node: inf for connection in self._asking}
        for connection in link.connections():
            if (since := connection.silent_since) is not None:
                silences[connection.node] = min(since, silences.get(connection.node, inf))
        since = max(silences.values(), default=inf)
        if (due := since + limit + self._shared.stalls.stalled(since, now, None, 0)) > now:
            return min(due, now + limit)
        for node in self._link.nodes.all():
            if node not in silences and now >= self._rests.get(node, -inf):
                self._start(node, self._without_views(now), rests=True)
                break
        return now + limit

    def on_no_quorum(self, node: Node) -> None:
        with self._shared.lock:
            self._refusals = self._with(self._refusals, node, real_time())
            self.ask_all()

    def ask_all(self) -> None:
        """Asks each node that is due, if the last answer had no quorum. Needs the lock."""
        link, now = self._link, real_time()
        if link.streaming or max(self._refusals.values(), default=-inf) <= link.quorum_at:
            return
        gates = self._without_views(now)
        for node in set(self._link.nodes.all()).difference(each.node for each in self._asking):
            is_due = now >= self._rests.get(node, -inf)
            asked = [gate for gate in gates if is_due or node not in gate.registration.tried]
            self._start(node, asked, rests=is_due)

    def _without_views(self, now: float) -> list[Gate]:
        return [
            gate
            for gate in self._link.gates.values()
            if gate.registration.asked_at is not None or now >= gate.state.offline_at
        ]

    def _with(self, times: dict[Node, float], node: Node, at: float) -> dict[Node, float]:
        """Also forgets the addresses that no name has any more."""
        return {known: times[known] for known in self._link.nodes.all() if known in times} | {node: at}

    def _start(self, node: Node, gates: list[Gate], rests: bool) -> None:
        if gates and not self._shared.alone:
            connection = self._link.connect(node)
            with suppress(RuntimeError):  # The other threads reach that node later.
                self._threads.start("search", lambda: self._ask(connection, gates, rests))
                self._asking.add(connection)

    def _ask(self, connection: Connection, gates: list[Gate], rests: bool) -> None:
        link, shared, began = self._link, self._shared, real_time()
        failure: ClusterError | None = None
        try:
            with closing(connection):
                link.read_views(connection, gates)
        except ClusterError as error:
            failure = error
        with shared.lock:
            node, now = connection.node, real_time()
            self._asking.discard(connection)
            if rests:
                self._rests = self._with(self._rests, node, now + POLL_SECONDS + shared.extra_time)
            if isinstance(failure, Redirected):
                return
            if failure and failure.reason == "NO_LEADER":
                self._refusals = self._with(self._refusals, node, now)
            # A stalled node states a quorum for circuits with modes, but serves nothing else.
            elif not failure and now >= self._refusals.get(node, -inf) + link.attempt_seconds:
                link.gather_at(node, began)
            known = self._link.nodes.all()
            for gate in gates:
                gate.registration.tried = gate.registration.tried.intersection(known) | {node}
                if gate.waiters:
                    gate.changed()
            if failure and any(gate.waiters for gate in link.gates.values()):
                self.ask_all()

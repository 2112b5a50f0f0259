"""Runs the client's background work in the calling thread, if the process allows no threads."""

import threading
from contextlib import closing
from math import inf

from .._admission.gate import Gate
from .._base.clock import real_time
from .._errors import ClusterError
from .._transport.connection import Connection
from .feed import POLL_SECONDS
from .link import Link
from .reporter import Reporter
from .requester import Requester

# After a failure, callers leave the cluster alone for so long.
_REST_SECONDS = 5
_MIN_SECONDS = 0.01


class Inline:
    def __init__(self, link: Link, reporter: Reporter, requester: Requester) -> None:
        self.connected = False
        self._link, self._shared, self._reporter, self._requester = link, link.shared, reporter, requester
        self._busy = threading.Lock()
        self._rest_until = -inf

    def prepare(self, gate: Gate) -> None:
        """Makes a call ask for a view if the last one is old. Needs the lock of the client."""
        now, registration = real_time(), gate.registration
        if now >= max(registration.answered_at + POLL_SECONDS, self._rest_until):
            gate.set_offline_at(inf)
            gate.distrust_view()
        elif now < self._rest_until:
            gate.set_offline_at(min(gate.state.offline_at, now))

    def work(self, seconds: float, insist: bool = False) -> None:
        """Sends all that is due, for at most `seconds`. It leaves no socket open for a fork."""
        shared, deadline = self._shared, real_time() + seconds
        if (real_time() < self._rest_until and not insist) or not self._busy.acquire(blocking=False):
            return
        try:
            self._link.nodes.forget_failures()
            with closing(self._link.connect()) as connection:
                while not shared.alone:
                    with shared.lock:
                        reports = self._reporter.plan() <= 0
                    if not (reports or self._requester.has_work()):
                        return
                    if (left := deadline - real_time()) <= 0 or self._link.nodes.down:
                        if connection.failures:
                            self._rest_until, self.connected = real_time() + _REST_SECONDS, False
                            self._link.node = connection.node
                            self._link.warn("deciding without the cluster: %s", self._link.last_error)
                        return
                    if shared.work_queue.views:
                        if not (connection.failures or self.connected) and len(self._link.nodes.all()) > 1:
                            left /= 2  # One thread asks one node at a time, and that can be silent.
                        has_failed = connection.failures or self._rest_until > -inf
                        if has_failed and not self._read_views(connection, left):
                            continue
                        left = max(min(left, deadline - real_time()), _MIN_SECONDS)
                    (self._reporter if reports else self._requester).send(connection, left)
                    if not connection.failures:
                        self._rest_until, self.connected = -inf, True
        finally:
            self._busy.release()

    def _read_views(self, connection: Connection, timeout: float) -> bool:
        """Returns whether the node has a quorum. Without one, it still tells the modes."""
        with self._shared.lock:
            gates = [self._link.gates[key] for key in self._shared.work_queue.views]
        try:
            self._link.read_views(connection, gates, timeout)
        except ClusterError as error:
            self._link.fail_over(connection, error)
            return False
        return True

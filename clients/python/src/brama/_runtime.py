"""All that a client has in one process: circuits, threads and the lock. A fork gets a new one."""

import atexit
import os
import socket
import ssl
import sys
import threading
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from math import inf
from random import Random
from time import monotonic

from ._errors import ClusterError, log
from ._gate import Gate
from ._reporter import Reporter
from ._requester import Requester
from ._settings import VERSION, Endpoint, Settings
from ._subscription import Subscription
from ._transport import Connection, Json, jitter
from ._view import seconds
from ._watcher import MAX_CIRCUITS, Watcher

_ATTEMPT_SECONDS = 2
# From this `spread_ms` on, "Fleets of thousands" in docs/protocol.md applies.
_CROWDED_SPREAD = 0.1
_EXIT_SECONDS = 2
_WARNING_GAP = 10


class Runtime:
    def __init__(self, settings: Settings, alone: bool) -> None:
        nodes = jitter.sample(settings.endpoints, len(settings.endpoints))
        self.settings = replace(settings, endpoints=nodes)
        self.pid = os.getpid()
        # Standalone, or closed.
        self.alone = alone or not nodes
        # Never held during I/O. Reentrant, because a finalizer or signal handler can end a call.
        self.lock = threading.RLock()
        self.stopped = threading.Event()
        self.random = Random().random
        self.gates: dict[tuple[str | None, str], Gate] = {}
        self.watchers: list[Watcher] = []
        self.subscriptions: set[Subscription] = set()
        self.reporter, self.requester = Reporter(self), Requester(self)
        # What the nodes have said, and the one to which requests go first.
        self.cluster, self.pace, self.max_share = "", 0.0, 1.0
        self.node: Endpoint | None = None
        # Whether that node has a stream.
        self.streaming = False
        # What each timeout gets in addition. 0 unless the node is crowded.
        self.patience = 0.0
        # After the loss of a crowded node, reports that can wait do so until this time.
        self.reconnect_at = 0.0
        self._threads: dict[threading.Thread, Connection] = {}
        self._warned: dict[str, float] = {}
        self._identity = {
            "instance": os.urandom(16).hex(),
            "service": settings.service,
            "host": socket.gethostname(),
            "version": f"python/{VERSION}",
        }

    @property
    def attempt_seconds(self) -> float:
        return _ATTEMPT_SECONDS + self.patience

    def gate(self, name: Json, registration: Json) -> Gate:
        """The gate of a circuit. From its first use on, the circuit is watched."""
        with self.lock:
            if gate := self.gates.get(_key(name)):
                return gate
            gate = self.gates[_key(name)] = Gate(self, name, registration)
            gate.offline_at = -inf
            if not self.alone:
                try:
                    self._watch(gate)
                except RuntimeError as error:
                    log.warning("deciding without the cluster, because no thread starts: %s", error)
                    self.close(0)
            return gate

    def _watch(self, gate: Gate) -> None:
        if not self.watchers:
            self._spawn("reporter", self.reporter.step)
            self._spawn("requester", self.requester.step)
            atexit.register(self.close)
            if util := sys.modules.get("multiprocessing.util"):  # Its children skip `atexit`.
                util.Finalize(None, self.close, exitpriority=0)
        if not self.watchers or len(self.watchers[-1].gates) == MAX_CIRCUITS:
            self.watchers.append(Watcher(self))
            self._spawn("watcher", self.watchers[-1].step)
        self.watchers[-1].add(gate)
        gate.register(monotonic())

    def _spawn(self, name: str, step: Callable[[Connection], None]) -> None:
        connection = self.connection(self.stopped)

        def run() -> None:
            with closing(connection):
                while not self.alone:
                    try:
                        step(connection)
                    except Exception:
                        log.exception("the %s failed, and continues in a second", name)
                        self.stopped.wait(1)

        thread = threading.Thread(target=run, name=f"brama-{name}", daemon=True)
        thread.start()
        self._threads[thread] = connection

    def connection(self, stopped: threading.Event) -> Connection:
        return Connection(self.settings, self.node or self.settings.endpoints[0], stopped)

    def fail_over(self, connection: Connection, error: ClusterError) -> None:
        log.debug("trying the next node: %s", error)
        if error.status in (404, 501):
            self.warn("this client needs a cluster at feature level 7: %s", error)
        elif error.status in (401, 403) or isinstance(error.__cause__, ssl.SSLCertVerificationError):
            self.warn("check the token and the certificates: %s", error)
        connection.fail_over(error, self._stays(connection, error))

    def _stays(self, connection: Connection, error: ClusterError) -> bool:
        """If all clients left a crowded node during an election, they would overload the next."""
        watched = self.streaming and connection.node == self.node
        return watched and self.patience > 0 and error.reason == "NO_LEADER"

    def warn(self, message: str, *arguments: object) -> None:
        if monotonic() >= self._warned.get(message, -inf) + _WARNING_GAP:
            self._warned[message] = monotonic()
            log.warning(message, *arguments)

    def log_warning(self, response: Json) -> None:
        if warning := response.get("warning"):
            self.warn("the cluster warns: %s", warning)

    def envelope(self, timeout: float = inf) -> Json:
        client = self._identity | {"dropped_outcomes": self.reporter.dropped}
        timeout_ms = int(min(timeout, self.attempt_seconds) * 950) or 1
        return {"client": client, "cluster_id": self.cluster, "timeout_ms": timeout_ms}

    def sync(self, connection: Connection, request: Json, timeout: float = inf) -> Json:
        """Makes one attempt, and applies the views of its response."""
        timeout, first = min(timeout, self.attempt_seconds), not connection.failures
        if first and self.node:
            connection.use(self.node)
        response = connection.request("/v1/client/sync", self.envelope(timeout) | request, timeout)
        self.log_warning(response)
        if response.get("has_quorum"):
            self.apply(response, streamed=False)
        elif not (response.get("results") or response.get("permits")):
            raise ClusterError(f"{connection.node}: the node has no quorum", "NO_LEADER")
        connection.failures = 0
        return response

    def request(self, path: str, body: Json | None, deadline: float, repeatable: bool = True) -> Json:
        """Sends a request in the caller's thread, to one node after the other."""
        with closing(self.connection(self.stopped)) as connection:
            while True:
                left = max(deadline - monotonic(), 0.01)
                timeout = min(left, self.attempt_seconds) if repeatable else left
                try:
                    return connection.request(path, body, timeout)
                except ClusterError as error:
                    if not error.temporary or (error.maybe_applied and not repeatable):
                        raise
                    connection.fail_over(error, self._stays(connection, error))
                    if monotonic() >= deadline or self.alone:
                        raise

    def apply(self, response: Json, streamed: bool) -> None:
        cluster, pace = response["header"]["cluster_id"], response.get("pace", {})
        views = response.get("views", ())
        with self.lock:
            if replaced := self.cluster not in ("", cluster):
                for known in self.gates.values():
                    known.on_new_cluster()
            self.cluster, self.max_share = cluster, float(pace.get("max_share", 1))
            if streamed:
                self.pace, spread = seconds(pace, "report_ms"), seconds(pace, "spread_ms")
                self.patience = 2 * spread if spread >= _CROWDED_SPREAD else 0
            for view in views:
                if gate := self.gates.get(_key(view["name"])):
                    gate.on_view(view, streamed)
                    if gate.view.missing and not gate.seen:
                        gate.register(monotonic())
        if replaced:
            log.warning("the cluster was replaced by %s; circuits are registered again", cluster)
        for view in views:
            if "error" in view:
                self.warn("the cluster refuses %s: %s", view["name"], view["error"].get("message"))

    def announce(self, name: Json, previous: str, state: str, reason: str | None) -> None:
        """Without a cluster, the transitions of the local breakers are the events."""
        for subscription in self.subscriptions if self.alone else ():
            subscription._offer(name, previous, state, reason)

    def close(self, timeout: float = _EXIT_SECONDS) -> bool:
        if self.pid != os.getpid():
            return True
        deadline = monotonic() + timeout
        atexit.unregister(self.close)
        flushed = self.reporter.flush(timeout)
        with self.lock:
            self.alone = True
            self.stopped.set()
            self.reporter.wake.notify_all()
            self.requester.wake.notify_all()
            for gate in self.gates.values():
                gate.offline_at = -inf
                gate.changed()
            subscriptions = list(self.subscriptions)
        for connection in self._threads.values():
            connection.interrupt()
        for subscription in subscriptions:
            subscription.close(deadline - monotonic())
        for thread in self._threads:
            thread.join(max(deadline - monotonic(), 0))
        return flushed

    def retire(self) -> None:
        """Makes circuits look for another runtime. After a fork, a lost thread can own the lock."""
        self.pid, self.lock = 0, threading.RLock()


def _key(name: Json) -> tuple[str | None, str]:
    return name.get("scope"), name["identifier"]

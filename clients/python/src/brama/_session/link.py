"""The requests of a client to its cluster, and what their answers mean for the circuits."""

import logging
import os
import socket
import ssl
from collections.abc import Callable
from contextlib import closing
from math import inf
from weakref import WeakSet

from .._admission.gate import Gate
from .._admission.registration import follows
from .._admission.shared import Shared
from .._base.clock import process_age, real_time
from .._base.log import log
from .._base.wire import Json, Key, key_of, seconds
from .._errors import ClusterError
from .._settings import VERSION
from .._transport import Redirected
from .._transport.connection import Connection
from .._transport.nodes import Node, Nodes

MAX_CIRCUITS = 1000
_ATTEMPT_SECONDS = 2
_WARNING_GAP = 10
# From this `spread_ms` on, "Fleets of thousands" in docs/internals/protocol.md applies.
_BUSY_SPREAD = 0.1
_OLD_CLUSTER = (
    "this client needs nodes of Brama 0.13.0 or later, at feature level 7 or higher. "
    "Upgrade the nodes, and run `brama cluster upgrade`: %s"
)


class Link:
    def __init__(self, shared: Shared, nodes: Nodes, gates: dict[Key, Gate]) -> None:
        self.shared, self.nodes, self.gates = shared, nodes, gates
        # Why the latest attempt has failed, or the latest policy was refused.
        self.last_error: str | None = None
        self._quiet_until: dict[str, float] = {}
        # The node to which requests go first, and whether it has a stream.
        self.node: Node | None = None
        self.streaming = False
        # After the loss of a busy node, reports that can wait do so until this time.
        self.reconnect_at = -inf
        # When a node has last answered with a quorum, and which one.
        self.quorum_at = -inf
        self._quorum_node: Node | None = None
        # `NodeSearch.on_no_quorum`, once threads run.
        self.on_no_quorum: Callable[[Node], None] = lambda _node: None
        # The circuits that have got a view without a quorum, and the cluster of these views.
        self._with_known_mode: set[Gate] = set()
        self._modes_cluster = ""
        self._connections: WeakSet[Connection] = WeakSet()
        self._identity = {
            "instance": os.urandom(16).hex(),
            "service": shared.settings.service,
            "host": socket.gethostname(),
            "pid": os.getpid(),
            "version": f"python/{VERSION}",
        }

    @property
    def attempt_seconds(self) -> float:
        return _ATTEMPT_SECONDS + self.shared.extra_time

    def connect(self, node: Node | None = None) -> Connection:
        shared = self.shared
        connection = Connection(shared.settings, self.nodes, node or self.node or self.nodes.all()[0])
        with shared.lock:
            connection.stopped = shared.alone
            self._connections.add(connection)
        return connection

    def connections(self) -> list[Connection]:
        with self.shared.lock:
            return list(self._connections)

    def warn(self, message: str, *arguments: object) -> None:
        """Logs a message at most once in ten seconds. Handlers can block, so hold no lock."""
        if real_time() >= self._quiet_until.get(message, -inf):
            self._quiet_until[message] = real_time() + _WARNING_GAP
            log.warning(message, *arguments)

    def note_error(self, error: ClusterError) -> None:
        """Logs why an attempt has failed, and keeps that for `health`."""
        shared = self.shared
        if shared.alone or isinstance(error, Redirected):
            return
        log.debug("an attempt failed: %s", error)
        self.last_error = str(error)
        if error.status in (404, 501):
            self.warn(_OLD_CLUSTER, error)
        elif error.status in (401, 403) or isinstance(error.__cause__, ssl.SSLError):
            self.warn("check the token and the certificates: %s", error)
        elif error.status == 400:
            self.warn("a node refuses this client: %s", error)

    def fail_over(self, connection: Connection, error: ClusterError) -> None:
        self.note_error(error)
        if error.reason == "NO_LEADER":
            self.on_no_quorum(connection.node)
        # If all clients left a busy node during an election, they would overload the next.
        watched = self.streaming and connection.node == self.node
        connection.fail_over(error, watched and self.shared.extra_time > 0 and error.reason == "NO_LEADER")

    def note_quorum(self, node: Node) -> None:
        self.quorum_at, self._quorum_node = real_time(), node

    def gather_at(self, node: Node, asked_at: float) -> None:
        """Moves all requests to a node with a quorum, or to one that has answered before it."""
        with self.shared.lock:
            if not self.streaming:
                if self.quorum_at < asked_at:
                    self.note_quorum(node)
                self.node = self._quorum_node
            for connection in self.connections():
                connection.redirect(self.node or node)

    def envelope(self, timeout: float = inf) -> Json:
        client = self._identity | {"dropped_outcomes": self.shared.dropped}
        timeout_ms = int(min(timeout, self.attempt_seconds) * 950) or 1
        return {"client": client, "cluster_id": self.shared.cluster, "timeout_ms": timeout_ms}

    def sync(self, connection: Connection, request: Json, timeout: float = inf) -> Json:
        """Makes one attempt, and applies the views of its response."""
        timeout, first = min(timeout, self.attempt_seconds), not connection.failures
        if first and self.node:
            connection.use(self.node)
        registering = [entry for entry in request.get("circuits", ()) if "register" in entry]
        for entry in registering:
            if follows(entry["register"]):
                entry["register"]["process_age_ms"] = int(process_age() * 1000)
        response = connection.request("/v1/client/sync", self.envelope(timeout) | request, timeout)
        for asked, answered in (("items", "results"), ("acquire", "permits")):
            if len(response.get(answered, ())) < len(request.get(asked, ())):
                raise ClusterError(f"{connection.node}: the answer lacks its {answered}")
        if warning := response.get("warning"):
            self.warn("the cluster warns: %s", warning)
        if response.get("has_quorum"):
            self.note_quorum(connection.node)
            self._on_registered(registering, response)
            self.apply(response, streamed=False)
            if not self.streaming:
                self.node = connection.node
        else:
            self._note_modes(response)
            if not (request.get("items") or request.get("acquire")):
                raise no_quorum(connection.node)
        connection.failures = 0
        return response

    def read_views(self, connection: Connection, gates: list[Gate], timeout: float = inf) -> None:
        """Asks one node in a way that needs no quorum. Raises `ClusterError` unless it has one."""
        circuits = [{"name": gate.name, "seen": gate.registration.seen} for gate in gates]
        timeout, has_quorum = min(timeout, self.attempt_seconds), True
        for first in range(0, len(circuits), MAX_CIRCUITS):
            request = self.envelope(timeout) | {"circuits": circuits[first : first + MAX_CIRCUITS]}
            response = connection.request("/v1/client/sync", request, timeout)
            try:
                if response.get("has_quorum"):
                    self.apply(response, streamed=False)
                else:
                    has_quorum = False
                    self._note_modes(response)
            except (LookupError, TypeError, AttributeError, ValueError) as error:
                raise ClusterError(f"{connection.node}: invalid message: {error!r}") from error
        if not has_quorum:
            raise no_quorum(connection.node)

    def _note_modes(self, response: Json) -> None:
        """Takes the modes, or their absence, from an answer without a quorum."""
        cluster = response.get("header", {}).get("cluster_id", "")
        with self.shared.lock:
            self._modes_cluster = self.shared.cluster or self._modes_cluster or cluster
            for view in response.get("views", ()) if cluster == self._modes_cluster else ():
                if "error" not in view and (gate := self.gates.get(key_of(view["name"]))):
                    self._with_known_mode.add(gate)
                    gate.on_view_without_quorum(view)

    def forget(self, gate: Gate) -> None:
        """Needs the lock of the client."""
        del self.gates[gate.key]
        self._with_known_mode.discard(gate)
        self.shared.work_queue.busy.discard(gate.key)
        self.shared.work_queue.intervals.pop(gate.key, None)

    def confirm_views(self, gates: set[Gate], revision: float) -> None:
        """The last views with a quorum still hold at `revision`, so older modes do not."""
        with self.shared.lock:
            for gate in self._with_known_mode & gates:
                if gate.state.confirm_view(revision):
                    self._with_known_mode.discard(gate)
                    gate.changed()

    def _on_registered(self, registering: list[Json], response: Json) -> None:
        """Logs once what the cluster says about the policies of a request."""
        notes = [(note["name"], note["kind"], note["text"]) for note in response.get("policy_notes", ())]
        notes += [
            (view["name"], "feature_level", f"the cluster refuses {_refusal(view)}")
            for view in response.get("views", ())
            if _needs_upgrade(view)
        ]
        with self.shared.lock:
            following = {key_of(entry["name"]) for entry in registering if follows(entry["register"])}
            for key in following & self.gates.keys():
                self.gates[key].registration.on_followed()
            news = [
                (kind, text)
                for name, kind, text in notes
                if (known := self.gates.get(key_of(name)))
                and known.registration.take_note(kind, known.key in following)
            ]
        for kind, text in news:
            log.log(logging.INFO if kind == "newer_process" else logging.WARNING, "%s", text)

    def request(self, path: str, body: Json | None, deadline: float, repeatable: bool = True) -> Json:
        """Sends a request of the general API in the caller's thread."""

        def attempt(connection: Connection, left: float) -> Json:
            return connection.request(path, body, min(left, self.attempt_seconds) if repeatable else left)

        return self._retry(attempt, deadline, repeatable)

    def fetch_view(self, gate: Gate, deadline: float, register: bool = False) -> None:
        """Reads a view in the caller's thread. Raises `ClusterError`, also for a refused policy."""
        wanted = {"name": gate.name, "register": gate.registration.message()} if register else gate.wanted()
        response = self._retry(lambda node, left: self.sync(node, {"circuits": [wanted]}, left), deadline)
        for view in response.get("views", ()):
            if refusal := view.get("error"):
                raise ClusterError(f"{gate}: {refusal['message']}", refusal["reason"], 400)

    def _retry(
        self, attempt: Callable[[Connection, float], Json], until: float, repeatable: bool = True
    ) -> Json:
        """Makes attempts on one node after the other. Each gets the seconds that are left."""
        with closing(self.connect()) as connection:
            while True:
                try:
                    return attempt(connection, max(until - real_time(), 0.01))
                except ClusterError as error:
                    can_repeat = error.temporary and (repeatable or not error.maybe_applied)
                    if can_repeat and real_time() < until and not self.shared.alone:
                        self.fail_over(connection, error)
                        if real_time() < until:
                            continue
                    if not error.reason or error.temporary:
                        self.note_error(error)
                    raise

    def apply(self, response: Json, streamed: bool) -> None:
        shared, views = self.shared, response.get("views", ())
        cluster, pace = response["header"]["cluster_id"], response.get("pace", {})
        with shared.lock:
            if cluster != self._modes_cluster:
                self.confirm_views(self._with_known_mode, inf)
            if replaced := shared.cluster not in ("", cluster):
                for known in self.gates.values():
                    known.on_new_cluster()
            shared.cluster, shared.max_share = cluster, float(pace.get("max_share", 1))
            if streamed or not self.streaming:
                shared.pace = seconds(pace, "report_ms")
            if streamed:
                spread = seconds(pace, "spread_ms")
                shared.extra_time = 2 * spread if spread >= _BUSY_SPREAD else 0
            for view in views:
                if gate := self.gates.get(key_of(view["name"])):
                    gate.on_view(view, streamed)
        if replaced:
            log.warning("the cluster was replaced by %s; circuits are registered again", cluster)
        for view in views:
            if "error" in view:
                self.last_error = _refusal(view)
                if not _needs_upgrade(view):
                    self.warn("the cluster refuses %s", self.last_error)


def no_quorum(node: Node) -> ClusterError:
    return ClusterError(f"{node}: the node has no quorum", "NO_LEADER")


def _refusal(view: Json) -> str:
    return f"{' / '.join(view['name'].values())}: {view['error'].get('message')}"


def _needs_upgrade(view: Json) -> bool:
    return "needs feature level" in view.get("error", {}).get("message", "")

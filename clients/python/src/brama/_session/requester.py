"""Asks for what calls wait for: views, registrations and permits."""

import threading
from itertools import islice, zip_longest
from math import inf

from .._admission.gate import Gate
from .._admission.ticket import Ticket
from .._base.clock import real_time
from .._base.wire import Json, seconds
from .._errors import ClusterError
from .._transport.connection import Connection
from .link import Link

_PERMITS_PER_REQUEST, _VIEWS_PER_REQUEST = 16, 16
_MIN_PAUSE = 0.02


class Requester:
    """One thread at a time calls `step` or `send`."""

    def __init__(self, link: Link, changed: threading.Condition) -> None:
        """`changed` announces new work."""
        self._changed = changed
        self._link, self._shared, self._work_queue = link, link.shared, link.shared.work_queue

    def has_work(self) -> bool:
        return bool(self._work_queue.views or self._work_queue.permits)

    def step(self, connection: Connection) -> None:
        with self._shared.lock:
            self._changed.wait_for(lambda: self.has_work() or self._shared.alone)
        self.send(connection)

    def send(self, connection: Connection, timeout: float = inf) -> None:
        gates, work_queue = self._link.gates, self._work_queue
        with self._shared.lock:
            permits = {
                gates[key]: id_ for key, id_ in islice(work_queue.permits.items(), _PERMITS_PER_REQUEST)
            }
            viewless = [gates[key] for key in islice(work_queue.views, _VIEWS_PER_REQUEST)]
        if permits:
            self._acquire(connection, permits)
        if viewless and not self._shared.alone:
            self._fetch_views(connection, viewless, timeout)

    def _fetch_views(self, connection: Connection, gates: list[Gate], timeout: float) -> None:
        try:
            self._link.sync(
                connection, {"circuits": [gate.wanted() | {"tag": ""} for gate in gates]}, timeout
            )
        except ClusterError as error:
            if error.temporary:
                self._link.fail_over(connection, error)
                return
            self._link.note_error(error)
            self._link.warn("cannot register circuits: %s", error)
        with self._shared.lock:
            for gate in gates:
                del self._work_queue.views[gate.key]
                if gate.state.view.missing:
                    gate.on_refused()
                else:
                    gate.registration.asked_at = None
                    gate.changed()

    def _acquire(self, connection: Connection, permits: dict[Gate, str]) -> None:
        shared = self._shared
        request = {
            "circuits": [gate.wanted() for gate in permits],
            "acquire": [{"name": gate.name, "permit_id": permit} for gate, permit in permits.items()],
        }
        asked_at = real_time()
        deadline = asked_at + shared.settings.acquire_timeout
        results: list[Json] = []
        unsure = False
        while not (results or shared.alone or self._link.nodes.down) and (left := deadline - real_time()) > 0:
            try:
                results = self._link.sync(connection, request, left)["permits"][: len(permits)]
            except ClusterError as error:
                unsure |= error.maybe_applied
                self._link.fail_over(connection, error)
        if shared.extra_time:
            # A busy node can need longer than `acquire_timeout`, so the client stays with it.
            connection.failures = 0
        with shared.lock:
            for gate, result in zip_longest(permits, results):
                self._answer(gate, self._work_queue.permits.pop(gate.key), result or {}, unsure, asked_at)

    def _answer(self, gate: Gate, permit: str, result: Json, unsure: bool, asked_at: float) -> None:
        answer = result.get("answer", {})
        if answer.get("admitted"):
            granted = answer.get("permit_id", "")
            gate.on_permit(Ticket(answer["generation"], self._shared.cluster, granted, probe=bool(granted)))
            return
        if not answer:
            if unsure or result.get("error", {}).get("reason") == "OUTCOME_UNKNOWN":
                gate.recorder.return_permit(Ticket(None, "", permit), real_time())
            gate.on_no_answer(asked_at, _MIN_PAUSE)
            return
        current = answer.get("generation") == gate.state.view.generation
        gate.on_permit(None, max(_MIN_PAUSE, seconds(result, "pause_ms") if current else 0))

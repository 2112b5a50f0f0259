"""The thread that asks for what calls wait for: registrations and permits."""

from __future__ import annotations

import os
import threading
from itertools import islice, zip_longest
from time import monotonic
from typing import TYPE_CHECKING

from ._errors import ClusterError
from ._gate import Gate, Ticket
from ._transport import Connection, Json
from ._view import seconds

if TYPE_CHECKING:
    from ._runtime import Runtime

_PER_REQUEST = 16
_MIN_PAUSE = 0.02


class Requester:
    """`register` and `acquire` need the lock of the runtime."""

    def __init__(self, runtime: Runtime) -> None:
        self.wake = threading.Condition(runtime.lock)
        self._runtime = runtime
        self._missing: dict[Gate, None] = {}
        self._permits: dict[Gate, str] = {}

    def register(self, gate: Gate) -> None:
        self._missing[gate] = None
        self.wake.notify()

    def acquire(self, gate: Gate) -> None:
        self._permits.setdefault(gate, os.urandom(16).hex())
        self.wake.notify()

    def step(self, connection: Connection) -> None:
        with self.wake:
            self.wake.wait_for(lambda: self._missing or self._permits or self._runtime.alone)
            permits = dict(islice(self._permits.items(), _PER_REQUEST))
            missing = list(islice(self._missing, _PER_REQUEST))
        if permits:
            self._acquire(connection, permits)
        if missing and not self._runtime.alone:
            self._register(connection, missing)

    def _register(self, connection: Connection, gates: list[Gate]) -> None:
        try:
            self._runtime.sync(connection, {"circuits": [gate.wanted() for gate in gates]})
        except ClusterError as error:
            if error.temporary:
                self._runtime.fail_over(connection, error)
                return
            self._runtime.warn("cannot register circuits: %s", error)
        with self.wake:
            for gate in gates:
                del self._missing[gate]
                if gate.view.missing:
                    gate.on_refused()

    def _acquire(self, connection: Connection, permits: dict[Gate, str]) -> None:
        runtime = self._runtime
        request = {
            "circuits": [gate.wanted() for gate in permits],
            "acquire": [{"name": gate.name, "permit_id": permit} for gate, permit in permits.items()],
        }
        deadline = monotonic() + runtime.settings.acquire_timeout
        results: list[Json] = []
        unsure = False
        while not results and not runtime.alone and (left := deadline - monotonic()) > 0:
            try:
                results = runtime.sync(connection, request, left)["permits"]
            except ClusterError as error:
                unsure |= error.maybe_applied
                runtime.fail_over(connection, error)
        if runtime.patience:
            # That this short time has passed says nothing against a crowded node.
            connection.failures = 0
        with self.wake:
            for gate, result in zip_longest(permits, results):
                self._answer(gate, self._permits.pop(gate), result or {}, unsure)

    def _answer(self, gate: Gate, permit: str, result: Json, unsure: bool) -> None:
        answer = result.get("answer", {})
        if answer.get("admitted"):
            gate.on_permit(Ticket(answer["generation"], self._runtime.cluster, answer.get("permit_id", "")))
            return
        if not answer and (unsure or result.get("error", {}).get("reason") == "OUTCOME_UNKNOWN"):
            gate.end(Ticket(None, "", permit), "ignored")
        current = answer.get("generation") == gate.view.generation
        gate.on_permit(None, max(_MIN_PAUSE, seconds(result, "pause_ms") if current else 0))

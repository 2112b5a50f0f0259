"""The thread that reports outcomes exactly once: "Report" in docs/protocol.md."""

from __future__ import annotations

import os
import threading
from collections import deque
from math import inf
from time import monotonic
from typing import TYPE_CHECKING

from ._errors import ClusterError, log
from ._gate import Gate
from ._outcomes import KINDS
from ._transport import Connection, Json, encode, jitter

if TYPE_CHECKING:
    from ._runtime import Runtime

_BURST, _GAP = 8, 0.015
_RETRY_SECONDS = 8 * 60
# These leave room for all items of one more circuit in a request.
_BATCH_ITEMS, _BATCH_BYTES = 800, 150_000
# Each item has the time of its first outcome.
Batch = list[tuple[Gate, float, Json]]


class Reporter:
    """All methods but `step` and `flush` need the lock of the runtime."""

    def __init__(self, runtime: Runtime) -> None:
        self.sessions = deque([os.urandom(16).hex()], maxlen=2)
        self.dropped = 0
        self.wake = threading.Condition(runtime.lock)
        self._runtime = runtime
        self._sequence = 1
        # The value says whether the report is a regular one.
        self._due: dict[Gate, bool] = {}
        self._can_wait = True
        self._slow_checks: dict[Gate, float] = {}
        self._regular_at = monotonic() + jitter.random() * runtime.settings.report_interval
        self._early_at = 0.0
        self._flushes = self._flushed = 0

    def interval(self) -> float:
        return max(self._runtime.settings.report_interval, self._runtime.pace)

    def hurry(self, gate: Gate, can_wait: bool = False, regular: bool = False) -> None:
        if not self._due or (self._can_wait and not can_wait):
            self.wake.notify_all()
        self._due[gate] = regular or self._due.get(gate, False)
        self._can_wait &= can_wait

    def report_within(self, seconds: float) -> None:
        if monotonic() + seconds < self._regular_at:
            self._regular_at = monotonic() + jitter.random() * seconds
            self.wake.notify_all()

    def check_slow_calls(self, gate: Gate, at: float) -> None:
        if at < self._slow_checks.get(gate, inf):
            self._slow_checks[gate] = at
            self.wake.notify_all()

    def flush(self, timeout: float) -> bool:
        with self.wake:
            if self._runtime.alone or not self._runtime.gates:
                return True
            wanted = self._flushes = self._flushes + 1
            dropped = self.dropped
            self.wake.notify_all()
            return self.wake.wait_for(lambda: self._flushed >= wanted, timeout) and dropped == self.dropped

    def step(self, connection: Connection) -> None:
        with self.wake:
            while (wait := self._schedule(monotonic())) > 0 and not self._runtime.alone:
                self.wake.wait(wait)
            due, self._due = self._due, {}
            can_wait, self._can_wait = self._can_wait and self._flushes == self._flushed, True
            flushes = self._flushes
        while due and not self._runtime.alone:
            cluster = self._runtime.cluster
            batch = self._take(due)
            try:
                if batch:
                    self._deliver(connection, batch, {"cluster_id": cluster, "can_wait": can_wait})
            except Exception as error:
                self._drop([item for _, _, item in batch], error)
                self._new_session()
            with self.wake:
                for gate, _, _ in batch:
                    gate.on_reported()
        with self.wake:
            self._flushed = flushes
            self.wake.notify_all()

    def _schedule(self, now: float) -> float:
        """Returns the time until there is work, or 0 if `_due` is to be sent now."""
        for gate in [gate for gate, at in self._slow_checks.items() if at <= now]:
            self._slow_checks[gate] = gate.count_slow_calls(now)
        if self._is_delayed(now):
            return min([self._runtime.reconnect_at, *self._slow_checks.values()]) - now
        if now >= self._regular_at or self._flushes > self._flushed:
            self._due = dict.fromkeys(self._runtime.gates.values(), True)
            interval = min([self.interval(), *(gate.report.every for gate in self._due)])
            self._regular_at = now + interval * jitter.uniform(0.75, 1)
            return 0
        if self._due and now >= self._early_at:
            self._early_at = max(self._early_at, now - (_BURST - 1) * _GAP) + _GAP
            return 0
        return min(self._regular_at, self._early_at if self._due else inf, *self._slow_checks.values()) - now

    def _is_delayed(self, now: float) -> bool:
        """After the loss of a crowded node, reports wait until one of them cannot."""
        return now < self._runtime.reconnect_at and self._can_wait and self._flushes == self._flushed

    def _take(self, due: dict[Gate, bool]) -> Batch:
        batch: Batch = []
        size = 0
        while due and len(batch) < _BATCH_ITEMS and size < _BATCH_BYTES:
            gate, regular = due.popitem()
            with self.wake:
                items = [(at, item | {"name": gate.name}) for at, item in gate.take(regular, monotonic())]
            if items:
                batch += [(gate, began, item) for began, item in items]
                size += len(encode([items, gate.wanted()]))
        return batch

    def _deliver(self, connection: Connection, batch: Batch, request: Json) -> None:
        runtime, give_up_at = self._runtime, inf
        items = request["items"] = [item for _, _, item in batch]
        while True:
            with self.wake:
                # A node ignores the content of a repeated batch, so it still counts once.
                for gate, began, item in batch:
                    if began < gate.old_before(monotonic()) and "permit_id" not in item:
                        item["generation"] = 0
                request["circuits"] = [gate.wanted() for gate in {gate for gate, _, _ in batch}]
            request["session"] = {"id": self.sessions[-1], "sequence": self._sequence}
            sent_at = monotonic()
            try:
                response = runtime.sync(connection, request)
                break
            except ClusterError as error:
                if error.maybe_applied:
                    give_up_at = min(give_up_at, sent_at + _RETRY_SECONDS)
                if error.reason == "SESSION_EXPIRED" and give_up_at == inf and self._sequence > 1:
                    self._new_session()
                    continue
                if error.temporary:
                    runtime.fail_over(connection, error)
                if not error.temporary or runtime.alone or monotonic() >= give_up_at:
                    raise
            with self.wake:
                while request["can_wait"] and self._is_delayed(monotonic()) and not runtime.alone:
                    self.wake.wait(runtime.reconnect_at - monotonic())
        self._sequence += 1
        for item, result in zip(items, response.get("results", ()), strict=False):
            if "error" in result:
                self._drop([item], result["error"].get("message"))

    def _new_session(self) -> None:
        with self.wake:
            self.sessions.append(os.urandom(16).hex())
            self._sequence = 1

    def _drop(self, items: list[Json], cause: object) -> None:
        count = sum(item["summary"][kind] for item in items for kind in KINDS)
        self.dropped += count
        log.debug("dropped %d outcomes: %s", count, cause)
        self._runtime.warn("outcomes are dropped: %s", cause)

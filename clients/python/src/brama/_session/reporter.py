"""Reports outcomes exactly once: "Report" in docs/internals/protocol.md."""

import os
import threading
from dataclasses import dataclass
from math import inf

from .._admission.gate import Gate
from .._admission.outcomes import KINDS, total_successes
from .._base.clock import real_time
from .._base.jitter import jitter
from .._base.log import log
from .._base.wire import Json, Key, encode
from .._errors import ClusterError
from .._transport.connection import Connection
from .link import Link

_BURST, _GAP = 8, 0.015
_RETRY_SECONDS = 8 * 60
# These limits leave room for all items of one more circuit in a request.
_BATCH_ITEMS, _BATCH_BYTES = 800, 150_000


@dataclass
class Batch:
    # Each item has the time of its first outcome.
    entries: list[tuple[Gate, float, Json]]
    cluster: str
    give_up_at: float = inf


@dataclass
class Round:
    """The circuits that are reported together, in one batch or more."""

    due: dict[Key, bool]
    can_wait: bool
    flushes: int


class Reporter:
    """One thread at a time calls `step` or `send`."""

    def __init__(self, link: Link, changed: threading.Condition) -> None:
        """`changed` announces new work to the reporter, and the end of a round to a flush."""
        self._changed = changed
        self._link, self._shared, self._work_queue = link, link.shared, link.shared.work_queue
        self._sequence = 1
        self._round: Round | None = None
        self._batch: Batch | None = None
        self._early_at = -inf
        self._flushes = self._flushed = 0

    def ask_for_flush(self) -> int:
        """Makes all outcomes so far due. Returns a number for `has_flushed`."""
        with self._shared.lock:
            self._flushes += 1
            self._changed.notify_all()
            return self._flushes

    def has_flushed(self, number: int) -> bool:
        return self._flushed >= number

    def step(self, connection: Connection) -> None:
        shared, wait = self._shared, inf
        with shared.lock:
            while not shared.alone and (wait := self.plan()) > 0:
                if (until_log := shared.rejection_log.due_at - shared.now()) <= 0:
                    break
                self._changed.wait(min(wait, until_log))
        shared.log_rejections()
        if wait <= 0 and not shared.alone:
            self.send(connection)

    def plan(self) -> float:
        """Returns the time until there is work, or 0 if `send` has some. Needs the lock."""
        work_queue, gates, now = self._work_queue, self._link.gates, self._shared.wake_time()
        for key in work_queue.take_checks(now):
            if gate := gates.get(key):
                work_queue.check(key, gate.check(now))
        flushing = self._flushes > self._flushed
        # After the loss of a busy node, reports wait until one of them cannot.
        can_wait = work_queue.can_wait and not flushing and (not self._round or self._round.can_wait)
        if can_wait and now < self._link.reconnect_at:
            return min(self._link.reconnect_at, work_queue.next_check_at()) - now
        if self._round:
            return 0
        if now >= work_queue.regular_at or flushing:
            work_queue.due = dict.fromkeys([*work_queue.due, *self._busy_circuits()], True)
            interval = min([self._shared.report_interval(), *work_queue.intervals.values()])
            work_queue.regular_at = now + interval * jitter.uniform(0.75, 1)
        elif work_queue.due and now >= self._early_at:
            self._early_at = max(self._early_at, now - (_BURST - 1) * _GAP) + _GAP
        else:
            early_at = self._early_at if work_queue.due else inf
            return min(work_queue.regular_at, early_at, work_queue.next_check_at()) - now
        self._round = Round(work_queue.due, can_wait, self._flushes)
        work_queue.due, work_queue.can_wait = {}, True
        return 0

    def _busy_circuits(self) -> list[Key]:
        """Drops the circuits that have become idle from the work queue, and returns the others."""
        busy, gates = self._work_queue.busy, self._link.gates
        for key in busy.copy():
            if (gate := gates.get(key)) is None:
                busy.discard(key)
            elif not gate.recorder.has_news():
                gate.rest()
        return list(busy)

    def send(self, connection: Connection, timeout: float = inf) -> None:
        """Makes one attempt to deliver the next batch of the round that `plan` has begun."""
        assert self._round, "`plan` has returned 0"
        batch = self._batch = self._batch or self._take(self._round.due)
        try:
            if batch.entries and not self._deliver(connection, batch, self._round.can_wait, timeout):
                return
        except Exception as error:
            if self._shared.alone:
                return
            self._drop([item for _, _, item in batch.entries], error)
            self._new_session()
        with self._shared.lock:
            self._batch = None
            for gate, _, item in batch.entries:
                gate.on_reported(item.get("permit_id", ""))
            if not self._round.due:
                self._flushed, self._round = self._round.flushes, None
                self._changed.notify_all()

    def give_up(self) -> None:
        """Counts and logs all that a closed client has not delivered."""
        with self._shared.lock:
            items = [item for _, _, item in self._batch.entries] if self._batch else []
            for gate in self._link.gates.values():
                items += [item for _, item in gate.recorder.take(False, real_time())]
            self._batch = None
            self._shared.dropped += (count := _count(items))
        if count:
            cause = self._link.last_error or "the cluster has not answered in time"
            log.warning("%d outcomes are dropped, because the client is closed: %s", count, cause)

    def _take(self, due: dict[Key, bool]) -> Batch:
        batch, size = Batch([], self._shared.cluster), 0
        while due and len(batch.entries) < _BATCH_ITEMS and size < _BATCH_BYTES:
            key, regular = due.popitem()
            with self._shared.lock:
                if self._shared.alone:
                    break
                if not (gate := self._link.gates.get(key)):
                    continue  # It was idle, and is forgotten.
                items = gate.recorder.take(regular, now := real_time())
                gate.refresh(now)
                batch.entries += [(gate, began, item | {"name": gate.name}) for began, item in items]
                self._batch = batch
            if items:
                size += len(encode([items, [gate.name] * len(items), gate.wanted()]))
        return batch

    def _deliver(self, connection: Connection, batch: Batch, can_wait: bool, timeout: float) -> bool:
        """Returns false if the batch must be sent again. Raises if it must be dropped."""
        items, sent_at = [item for _, _, item in batch.entries], real_time()
        with self._shared.lock:
            # A node ignores the content of a repeated batch, so it still counts once.
            for gate, began, item in batch.entries:
                if began < gate.recorder.buffer.old_before(sent_at) and "permit_id" not in item:
                    item["generation"] = 0
            request = {
                "cluster_id": batch.cluster,
                "can_wait": can_wait,
                "session": {"id": self._shared.sessions[-1], "sequence": self._sequence},
                "circuits": [gate.wanted() for gate in {gate for gate, _, _ in batch.entries}],
                "items": items,
            }
        try:
            response = self._link.sync(connection, request, timeout)
        except ClusterError as error:
            if error.maybe_applied:
                batch.give_up_at = min(batch.give_up_at, sent_at + _RETRY_SECONDS)
            if error.reason == "SESSION_EXPIRED" and batch.give_up_at == inf and self._sequence > 1:
                self._new_session()
                return False
            if not error.temporary or real_time() >= batch.give_up_at:
                self._link.note_error(error)
                raise
            self._link.fail_over(connection, error)
            return False
        self._sequence += 1
        for item, result in zip(items, response["results"], strict=False):
            if "error" in result:
                self._drop([item], result["error"].get("message"))
        return True

    def _new_session(self) -> None:
        with self._shared.lock:
            self._shared.sessions.append(os.urandom(16).hex())
            self._sequence = 1

    def _drop(self, items: list[Json], cause: object) -> None:
        with self._shared.lock:
            self._shared.dropped += (count := _count(items))
        log.debug("dropped %d outcomes: %s", count, cause)
        self._link.warn("outcomes are dropped: %s", cause)


def _count(items: list[Json]) -> int:
    others = sum(item["summary"].get(kind, 0) for item in items for kind in KINDS if kind != "successes")
    return others + sum(total_successes(item["summary"], item.get("streams", {})) for item in items)

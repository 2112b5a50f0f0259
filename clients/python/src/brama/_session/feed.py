"""Keeps the views of up to 1,000 circuits current, and knows whether that works."""

import threading
from abc import ABC, abstractmethod
from math import inf

from .._admission.gate import Gate
from .._base.clock import real_time
from .._base.log import log
from .._errors import ClusterError
from .._transport.connection import Connection
from .link import Link

POLL_SECONDS = 1


class Feed(ABC):
    """All methods but `step` and `log_state` need the lock of the client."""

    def __init__(self, link: Link, changed: threading.Condition) -> None:
        self.gates: list[Gate] = []
        # It grows with each change of `gates`.
        self.version = 0
        # When its circuits go offline. The time is infinite while updates come.
        self.offline_at = real_time() + link.shared.settings.unreachable_after
        self._link, self._shared, self._changed = link, link.shared, changed
        self._warned = False

    @abstractmethod
    def step(self, connection: Connection) -> None:
        """Does the next piece of work. The thread of the feed calls this in a loop."""

    def add(self, gate: Gate) -> None:
        self.gates.append(gate)
        self.version += 1
        gate.set_offline_at(self.offline_at)
        self._changed.notify_all()

    def remove(self, gates: set[Gate]) -> None:
        if not gates.isdisjoint(self.gates):
            self.gates = [gate for gate in self.gates if gate not in gates]
            self.version += 1
            self._changed.notify_all()

    def on_pause(self) -> None:
        """After a pause of the process, a working feed counts as lost just now."""
        self._on_loss(real_time())

    def _set_offline_at(self, at: float) -> None:
        if at != self.offline_at and not self._shared.alone:
            self.offline_at = at
            for gate in self.gates:
                gate.set_offline_at(at)
            self._changed.notify_all()

    def _on_loss(self, lost_at: float) -> None:
        if self.offline_at == inf:
            self._set_offline_at(lost_at + self._shared.settings.unreachable_after + self._shared.extra_time)

    def log_state(self, error: ClusterError | None) -> None:
        if error and real_time() >= self.offline_at and not (self._warned or self._shared.alone):
            self._warned = True
            log.warning("deciding without the cluster (%s): %s", self._shared.settings.on_unreachable, error)
        elif self._warned and not error:
            self._warned = False
            log.info("the cluster decides again, through %s", self._link.node)

"""What the circuits and the threads of a client share in one process."""

import os
from collections import deque
from collections.abc import Callable, Hashable, Sequence
from contextlib import AbstractContextManager
from math import inf
from random import Random
from typing import Protocol

from .._base.clock import program_time, real_time
from .._base.stalls import Stalls
from .._base.wire import Json
from .._outcome.unseen import Unseen
from .._settings import Settings
from .rejection_log import RejectionLog
from .work_queue import WorkQueue


class Listener(Protocol):
    """A subscription."""

    def _offer(self, name: Json, previous: str, state: str, reason: str | None) -> None: ...

    def close(self, timeout: float) -> None: ...


class KnownNodes(Protocol):
    """What a decision needs to know about the nodes of the cluster."""

    @property
    def down(self) -> bool:
        """Whether the latest attempt on every node has failed at once, so no wait can help."""

    def all(self) -> Sequence[Hashable]: ...


class Shared:
    def __init__(
        self,
        settings: Settings,
        standalone: bool,
        lock: AbstractContextManager[object],
        nodes: KnownNodes,
        work_queue: WorkQueue,
        rejection_log: RejectionLog,
        on_pause: Callable[[], None],
    ) -> None:
        self.settings, self.standalone = settings, standalone
        # Whether the client is standalone or closed.
        self.alone = standalone
        # How often the client was closed. Each time ends the waits for readiness that have begun.
        self.closings = 0
        self.pid = os.getpid()
        # No thread holds the lock during I/O. It is reentrant, because a finalizer or a signal
        # handler can end a call.
        self.lock = lock
        self.now: Callable[[], float] = program_time if standalone else real_time
        self.random: Callable[[], float] = Random().random
        self.stalls = Stalls()
        self.nodes, self.work_queue, self.rejection_log = nodes, work_queue, rejection_log
        self.unseen = Unseen(settings.warn_unseen)
        self.listeners: set[Listener] = set()
        # The previous session and the current one.
        self.sessions = deque([os.urandom(16).hex()], maxlen=2)
        # From the nodes: the cluster's id, the least seconds between reports, the largest share.
        self.cluster, self.pace, self.max_share = "", 0.0, 1.0
        # The seconds that each timeout gets in addition. They are 0 unless the node is crowded.
        self.extra_time = 0.0
        self.dropped = 0
        # `NodeSearch.on_wait`, once threads run.
        self.on_wait: Callable[[float, float], float] = lambda _seconds, _now: inf
        self._on_pause = on_pause

    def report_interval(self) -> float:
        return max(self.settings.report_interval, self.pace)

    def wake_time(self) -> float:
        """Returns the time, after it has handled a pause of the process. Needs the lock."""
        if self.now() >= self.stalls.trusted_until and self.stalls.take_pause():
            self._on_pause()
        return self.now()

    def announce(self, name: Json, previous: str, state: str, reason: str | None) -> None:
        """Without a cluster, the transitions of the offline breakers are the events."""
        for listener in tuple(self.listeners) if self.alone else ():
            listener._offer(name, previous, state, reason)

    def log_rejections(self) -> None:
        """Writes the lines that are due. Callers do that too, because a client can lack threads."""
        if (due_at := self.rejection_log.due_at) < inf and (now := self.now()) >= due_at:
            with self.lock:
                self.rejection_log.check(now)
            self.rejection_log.write()

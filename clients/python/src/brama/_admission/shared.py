"""What all circuits and threads of one client share in one process.

This package must not import the code for threads and sockets. So `Listener` and `KnownNodes`
declare the little that it needs from there.
"""

import os
from collections import deque
from collections.abc import Callable, Hashable, Sequence
from contextlib import AbstractContextManager
from math import inf
from random import Random
from typing import Protocol

from .._base.clock import program_time, real_time
from .._base.pid import fork_flag
from .._base.stalls import Stalls
from .._base.wire import Json
from .._outcome.unseen import Unseen
from .._settings import Settings
from .rejection_log import RejectionLog
from .work_queue import WorkQueue


class Listener(Protocol):
    """A subscription of the program to changes of circuits."""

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
        # Whether the client has no cluster to report to, because it is standalone or closed.
        self.alone = standalone
        # A consumer that waits for a circuit gives up when this number changes.
        self.closings = 0
        # Its element 0 is false in a fork, where the copy of the client must do nothing.
        self.is_own = fork_flag()
        # No thread holds the lock during I/O. It is reentrant, because a finalizer or a signal
        # handler can end a call.
        self.lock = lock
        self.now: Callable[[], float] = program_time if standalone else real_time
        self.random: Callable[[], float] = Random().random
        self.stalls = Stalls()
        self.nodes, self.work_queue, self.rejection_log = nodes, work_queue, rejection_log
        self.unseen = Unseen(settings.warn_unseen)
        self.listeners: set[Listener] = set()
        # A suspension can name the previous session or the current one.
        self.sessions = deque([os.urandom(16).hex()], maxlen=2)
        # From the nodes: the cluster's id, the least seconds between regular reports, and the
        # largest share of sampled calls.
        self.cluster, self.pace, self.max_share = "", 0.0, 1.0
        # A busy node adds these seconds to the timeouts of the client's requests.
        self.extra_time = 0.0
        # The number of outcomes that the client has given up without a report.
        self.dropped = 0
        # Starts the node search. It takes the seconds of a call's wait and the current time, and
        # returns when to call it again. The threads replace this placeholder.
        self.on_wait: Callable[[float, float], float] = lambda _seconds, _now: inf
        self._on_pause = on_pause

    def report_interval(self) -> float:
        return max(self.settings.report_interval, self.pace)

    def wake_time(self) -> float:
        """The current time, after a pause has been handled. Needs the lock."""
        if self.now() >= self.stalls.trusted_until and self.stalls.take_pause():
            self._on_pause()
        return self.now()

    def announce(self, name: Json, previous: str, state: str, reason: str | None) -> None:
        """Tells of a change of an offline breaker. A client with a cluster gets its events."""
        for listener in tuple(self.listeners) if self.alone else ():
            listener._offer(name, previous, state, reason)

    def log_rejections(self) -> None:
        """Guarded calls do this too, because a client can run without background threads."""
        if (due_at := self.rejection_log.due_at) < inf and (now := self.now()) >= due_at:
            with self.lock:
                self.rejection_log.check(now)
            self.rejection_log.write()

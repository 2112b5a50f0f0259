"""What all circuits and threads of one client share in one process.

A client can have thousands of circuits, but has one lock, one clock and one list of nodes. `Shared`
gives each circuit these, and what the nodes have said about the client as a whole. For example, a
node of a large fleet asks for reports only every 5 s, and `pace` then lengthens the interval of all
circuits.

This package must not import the code for threads and sockets. So `Listener` and `KnownNodes`
declare the little that it needs from there.

Terms:

- A *standalone* client has no cluster at all.
- A *session* is the random id under which a client reports. The cluster tells clients apart by it.
- A *sampled* call is one of a random share that the client reports at once. In a large fleet, only
  these count for the rule about consecutive failures.
- A *stall* is a time in which the process did not run, as in a long garbage collection.
- The *offline breaker* is a circuit breaker in this process. It decides while the cluster cannot,
  and during a suspension, in which the cluster stops this client alone.

A stall of 3 s or more is a *pause*, after which the client distrusts what it knows.
"""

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
        # Warns of results that count as a success, although their work has failed or goes on.
        self.unseen = Unseen(settings.warn_unseen)
        self.listeners: set[Listener] = set()
        # The previous session and the current one.
        self.sessions = deque([os.urandom(16).hex()], maxlen=2)
        # From the nodes: the cluster's id, the least seconds between regular reports, and the
        # largest share of calls that may be sampled.
        self.cluster, self.pace, self.max_share = "", 0.0, 1.0
        # The seconds that timeouts toward the cluster get in addition. They are 0 unless the node
        # has very many clients.
        self.extra_time = 0.0
        # The number of outcomes that the client has given up without a report.
        self.dropped = 0
        # Tells the background threads that a call waits for the cluster, so that they try further
        # nodes. Returns when to call it again. It is `NodeSearch.on_wait` once those threads run.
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
        """Tells subscribers of a change of an offline breaker, if no cluster sends events."""
        for listener in tuple(self.listeners) if self.alone else ():
            listener._offer(name, previous, state, reason)

    def log_rejections(self) -> None:
        """Writes the lines that are due. Callers do that too, because a client can lack threads."""
        if (due_at := self.rejection_log.due_at) < inf and (now := self.now()) >= due_at:
            with self.lock:
                self.rejection_log.check(now)
            self.rejection_log.write()

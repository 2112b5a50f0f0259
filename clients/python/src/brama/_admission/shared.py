"""What all circuits and threads of one client share in one process.

A client can have thousands of circuits, but has one lock, one clock and one list of nodes. Each
circuit finds them in `Shared`. `Shared` also has what the nodes have told the client as a whole.
For example, a node of a large fleet asks for reports only every 5 s. That value is stored in
`pace`, and applies to all circuits.

This package must not import the code for threads and sockets. So `Listener` and `KnownNodes`
declare the little that it needs from there.

Terms:

- A *standalone* client is set up to work without any cluster, as in tests.
- A *session* is the random id under which a client reports. The cluster tells clients apart by it.
- A call is *sampled* if the client has chosen it at random for a report at once. A large fleet
  cannot report every call at once, so the cluster counts its consecutive failures only among the
  sampled calls.
- A *stall* is a time in which the process did not run, as in a long garbage collection.
- A *regular* report sends the waiting outcomes to the cluster, about once a second. An *early*
  report goes at once, because an outcome can change a decision.
- A *pause* is a stall of 3 s or more. After one, connections can be broken, and what the client
  knows about its circuits can be out of date.

The circuits of a standalone or closed client decide with an *offline breaker*, an ordinary circuit
breaker in this process.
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
        # Whether the client has no cluster to report to, because it is standalone or closed.
        self.alone = standalone
        # How often the program has closed the client. A consumer that waits for a circuit to admit
        # calls gives up when this number changes.
        self.closings = 0
        self.pid = os.getpid()
        # No thread holds the lock during I/O. It is reentrant, because a finalizer or a signal
        # handler can end a call.
        self.lock = lock
        self.now: Callable[[], float] = program_time if standalone else real_time
        self.random: Callable[[], float] = Random().random
        self.stalls = Stalls()
        self.nodes, self.work_queue, self.rejection_log = nodes, work_queue, rejection_log
        # Warns if a call counts as a success although its result shows a failure, or although its
        # work goes on after the guarded function has returned.
        self.unseen = Unseen(settings.warn_unseen)
        self.listeners: set[Listener] = set()
        # The previous session and the current one. The cluster can name either of them when it
        # orders this client to stop its calls.
        self.sessions = deque([os.urandom(16).hex()], maxlen=2)
        # The nodes send these three values. `cluster` is the cluster's id. `pace` is the least
        # seconds between regular reports. `max_share` is the largest fraction of calls that may be
        # sampled.
        self.cluster, self.pace, self.max_share = "", 0.0, 1.0
        # These seconds are added to the timeouts of the client's own requests to the cluster. They
        # are 0 unless the node has very many clients.
        self.extra_time = 0.0
        # The number of outcomes that the client has given up without a report.
        self.dropped = 0
        # Tells the background threads that a call waits for the cluster, so that they also try
        # other nodes. It takes the seconds of the whole wait and the current time, and returns when
        # to call it again. The threads replace this placeholder when they start.
        self.on_wait: Callable[[float, float], float] = lambda _seconds, _now: inf
        self._on_pause = on_pause

    def report_interval(self) -> float:
        return max(self.settings.report_interval, self.pace)

    def wake_time(self) -> float:
        """Returns the current time.

        Needs the lock. If the process has just woken from a pause, it first calls `on_pause`, so
        that no call is decided by what the client knew before.
        """
        if self.now() >= self.stalls.trusted_until and self.stalls.take_pause():
            self._on_pause()
        return self.now()

    def announce(self, name: Json, previous: str, state: str, reason: str | None) -> None:
        """Tells the listeners that an offline breaker has changed its state.

        This applies only to a standalone or closed client. Other clients get the cluster's events.
        """
        for listener in tuple(self.listeners) if self.alone else ():
            listener._offer(name, previous, state, reason)

    def log_rejections(self) -> None:
        """Logs the due lines about circuits that begin or cease to reject calls.

        The threads of guarded calls do this too, because a client can run without background
        threads.
        """
        if (due_at := self.rejection_log.due_at) < inf and (now := self.now()) >= due_at:
            with self.lock:
                self.rejection_log.check(now)
            self.rejection_log.write()

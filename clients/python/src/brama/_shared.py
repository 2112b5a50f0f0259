"""What the circuits and the threads of a client share in one process."""

import os
import threading
from collections import deque
from collections.abc import Callable
from math import inf
from random import Random
from typing import Protocol

from ._agenda import WorkQueue
from ._clock import program_time, real_time
from ._jitter import jitter
from ._json import Json
from ._log import log
from ._nodes import Nodes
from ._rejection_log import RejectionLog
from ._settings import Settings
from ._stalls import Stalls
from ._unseen import Unseen

_WARNING_GAP = 10


class Listener(Protocol):
    """A subscription."""

    def _offer(self, name: Json, previous: str, state: str, reason: str | None) -> None: ...

    def close(self, timeout: float) -> None: ...


class Shared:
    def __init__(
        self, settings: Settings, standalone: bool, on_down: Callable[[], None], on_pause: Callable[[], None]
    ) -> None:
        self.settings, self.standalone = settings, standalone
        # Standalone, or closed.
        self.alone = standalone
        self.pid = os.getpid()
        # Never held during I/O. Reentrant, because a finalizer or signal handler can end a call.
        self.lock = threading.RLock()
        self.now: Callable[[], float] = program_time if standalone else real_time
        self.random: Callable[[], float] = Random().random
        self.stalls = Stalls()
        self.nodes = Nodes(settings.endpoints, on_down)
        self.work_queue = WorkQueue(self.lock, real_time() + jitter.random() * settings.report_interval)
        self.rejection_log = RejectionLog(self.work_queue.reporter.notify_all)
        self.unseen = Unseen(settings.warn_unseen)
        self.listeners: set[Listener] = set()
        # The previous session and the current one.
        self.sessions = deque([os.urandom(16).hex()], maxlen=2)
        # What the nodes have said.
        self.cluster, self.pace, self.max_share = "", 0.0, 1.0
        # What each timeout gets in addition. 0 unless the node is crowded.
        self.extra_time = 0.0
        self.dropped = 0
        self.last_error: str | None = None
        # `Search.on_wait`, once threads run.
        self.on_wait: Callable[[float, float], float] = lambda _seconds, _now: inf
        self._on_pause = on_pause
        self._quiet_until: dict[str, float] = {}

    def report_interval(self) -> float:
        return max(self.settings.report_interval, self.pace)

    def wake_time(self) -> float:
        """The time. The first caller after a pause handles that. Needs the lock."""
        if self.now() >= self.stalls.trusted_until and self.stalls.take_pause():
            self._on_pause()
        return self.now()

    def announce(self, name: Json, previous: str, state: str, reason: str | None) -> None:
        """Without a cluster, the transitions of the local breakers are the events."""
        for listener in tuple(self.listeners) if self.alone else ():
            listener._offer(name, previous, state, reason)

    def log_rejections(self) -> None:
        """Writes the lines that are due. Callers do that too, because a client can lack threads."""
        if (due_at := self.rejection_log.due_at) < inf and (now := self.now()) >= due_at:
            with self.lock:
                self.rejection_log.check(now)
            self.rejection_log.write()

    def warn(self, message: str, *arguments: object) -> None:
        """Logs a message at most once in ten seconds. Handlers can block, so hold no lock."""
        if real_time() >= self._quiet_until.get(message, -inf):
            self._quiet_until[message] = real_time() + _WARNING_GAP
            log.warning(message, *arguments)

"""The thread that keeps the views of up to 1,000 circuits current: "Watch" in docs/protocol.md."""

from __future__ import annotations

import threading
from math import inf
from time import monotonic
from typing import TYPE_CHECKING

from ._errors import ClusterError, log
from ._gate import Gate
from ._transport import Connection, jitter
from ._view import seconds

if TYPE_CHECKING:
    from ._runtime import Runtime

MAX_CIRCUITS = 1000
_NO_QUORUM_SECONDS = 0.5
# A new stream names all circuits again. So a stream lasts at least this long for each of them.
_SECONDS_PER_CIRCUIT = 0.002


class Watcher:
    def __init__(self, runtime: Runtime) -> None:
        self.gates: list[Gate] = []
        # Infinite while there is a stream.
        self.offline_at = monotonic() + runtime.settings.unreachable_after
        self._runtime = runtime
        self._current: Connection | None = None
        self._interrupted = self._warned = False
        self._timer: threading.Timer | None = None
        self._reopen_at = self._expected_at = self._spread = 0.0

    def add(self, gate: Gate) -> None:
        """Needs the lock of the runtime."""
        self.gates.append(gate)
        gate.offline_at = self.offline_at
        self._plan_reopening()

    def _plan_reopening(self) -> None:
        if self._current and not self._timer:
            self._timer = threading.Timer(self._reopen_at - monotonic(), self._interrupt)
            self._timer.daemon = True
            self._timer.start()

    def _interrupt(self) -> None:
        with self._runtime.lock:
            if self._current:
                self._interrupted = True
                self._current.interrupt()

    def step(self, connection: Connection) -> None:
        lost = None
        try:
            self._follow(connection)
        except ClusterError as error:
            lost = error
        except (LookupError, TypeError, AttributeError) as error:
            lost = ClusterError(f"{connection.node}: invalid message: {error!r}")
        with self._runtime.lock:
            interrupted, self._interrupted, self._current = self._interrupted, False, None
            if self._timer:
                self._timer.cancel()
                self._timer = None
        if lost and not interrupted and not self._runtime.alone:
            self._leave(connection, lost)

    def _follow(self, connection: Connection) -> None:
        """Follows one stream. Its loss and its interruption raise `ClusterError`."""
        runtime, home = self._runtime, self._runtime.settings.endpoints[0]
        with runtime.lock:
            circuits = [
                {"name": gate.name, "seen": gate.seen, "tag": gate.view.tag if gate.streamed else ""}
                for gate in self.gates
            ]
        leave_at, go_home_at = inf, monotonic() + jitter.uniform(5, 30)
        request = runtime.envelope() | {"circuits": circuits}
        with connection.stream("/v1/client/watch", request, runtime.attempt_seconds) as messages:
            for _, message in messages:
                now = monotonic()
                if not message.get("has_quorum"):
                    leave_at = min(leave_at, now + _NO_QUORUM_SECONDS + runtime.patience)
                    if now >= leave_at or not self._current or message.get("views"):
                        raise ClusterError(f"{connection.node}: the node has no quorum", "NO_LEADER")
                    connection.allow_silence(leave_at - now)
                    continue
                pace = message.get("pace", {})
                heartbeat, self._spread = seconds(pace, "heartbeat_ms") or 1, seconds(pace, "spread_ms")
                leave_at, self._expected_at = inf, now + heartbeat
                connection.allow_silence(2 * heartbeat + self._spread)
                runtime.apply(message, streamed=True)
                if message.get("more"):
                    continue
                if self._warned:
                    self._warned = False
                    log.info("the cluster decides again, through %s", connection.node)
                with runtime.lock:
                    if self._current:
                        connection.failures = 0
                    else:
                        self._current, runtime.node, runtime.streaming = connection, connection.node, True
                        self._reopen_at = now + len(circuits) * _SECONDS_PER_CIRCUIT
                    self._set_offline_at(inf)
                    if runtime.alone:
                        return
                    if len(circuits) < len(self.gates):
                        self._plan_reopening()
                if self._spread and now >= go_home_at and connection.node != home:
                    self._spread = 0
                    break
        connection.use(home)

    def _leave(self, connection: Connection, error: ClusterError) -> None:
        runtime, delay = self._runtime, jitter.uniform(0.5, 2) * self._spread
        with runtime.lock:
            lost_at = min(monotonic(), self._expected_at)
            runtime.streaming = False
            if runtime.patience:
                runtime.reconnect_at = monotonic() + delay
            if self.offline_at == inf:
                self._set_offline_at(lost_at + runtime.settings.unreachable_after + runtime.patience)
        if monotonic() >= self.offline_at and not self._warned:
            self._warned = True
            log.warning("deciding without the cluster (%s): %s", runtime.settings.on_unreachable, error)
        runtime.stopped.wait(delay)
        self._spread = 0
        runtime.fail_over(connection, error)

    def _set_offline_at(self, at: float) -> None:
        if at != self.offline_at and not self._runtime.alone:
            self.offline_at = at
            for gate in self.gates:
                gate.offline_at = at
                gate.streamed &= at == inf
                gate.changed()

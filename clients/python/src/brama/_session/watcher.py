"""The feed that follows a stream: "Watch" in docs/internals/protocol.md.

Its own thread opens streams. Each stream that works gets a reader, and only then the old one ends.
"""

import threading
from contextlib import closing
from math import inf

from .._admission.gate import Gate
from .._base.clock import real_time
from .._base.jitter import jitter
from .._base.wire import seconds
from .._errors import ClusterError
from .._transport.connection import Connection
from .._transport.nodes import Node
from .feed import Feed
from .link import Link, no_quorum
from .threads import Threads

_NO_QUORUM_SECONDS = 0.5
# A new stream names all circuits again. So a stream lasts at least this long for each of them.
_SECONDS_PER_CIRCUIT = 0.002


class Stream:
    """One attempt to watch. Needs the lock of the client for its creation."""

    def __init__(self, link: Link, node: Node, gates: list[Gate], version: int) -> None:
        self.connection, self.version = link.connect(node), version
        self.spread = self.keep = self.expected_at = 0.0
        self._link, self.gates = link, set(gates)
        circuits = [
            {
                "name": gate.name,
                "seen": gate.registration.seen,
                "tag": gate.state.view.tag if gate.state.streamed else "",
            }
            for gate in gates
        ]
        request = link.envelope() | {"circuits": circuits}
        self._messages = self.connection.stream("/v1/client/watch", request, link.attempt_seconds)

    def read(self) -> None:
        """Applies messages until the views are complete. Raises `ClusterError` at the end."""
        try:
            self._read()
        except (LookupError, TypeError, AttributeError, ValueError, OSError) as error:
            raise ClusterError(f"{self.connection.node}: invalid message: {error!r}") from error

    def close(self) -> None:
        self._messages.close()

    def _read(self) -> None:
        connection, shared, leave_at = self.connection, self._link.shared, inf
        for _, message in self._messages:
            with shared.lock:
                now = shared.wake_time()
            if connection.stopped:
                break
            if not message.get("has_quorum"):
                leave_at = min(leave_at, now + _NO_QUORUM_SECONDS + shared.extra_time)
                if now >= leave_at or not self.expected_at or message.get("views"):
                    raise no_quorum(connection.node)
                connection.allow_silence(leave_at - now)
                continue
            pace = message.get("pace", {})
            heartbeat, self.spread = seconds(pace, "heartbeat_ms") or 1, seconds(pace, "spread_ms")
            leave_at, self.expected_at, self.keep = inf, now + heartbeat, seconds(pace, "keep_ms")
            connection.allow_silence(2 * heartbeat + self.spread)
            self._link.note_quorum(connection.node)
            self._link.apply(message, streamed=True)
            if not message.get("more"):
                self._link.confirm_views(self.gates, message["header"].get("revision", 0))
                return
        raise ClusterError(f"{connection.node}: the stream is closed")


class Watcher(Feed):
    def __init__(self, link: Link, changed: threading.Condition, threads: Threads) -> None:
        super().__init__(link, changed)
        self._threads = threads
        self._current: Stream | None = None
        # Why the last stream has ended, and the delay before the next one.
        self._loss: tuple[ClusterError, float] | None = None
        self._reopen_at = self._go_home_at = 0.0

    def on_pause(self) -> None:
        """The messages that have waited in the socket are out of date."""
        super().on_pause()
        if stream := self._current:
            self._current, self._link.streaming = None, False
            stream.connection.stop()
            self._changed.notify_all()

    def step(self, connection: Connection) -> None:
        """`connection` only keeps the node for the next stream, and the pauses between attempts."""
        link, shared = self._link, self._shared
        with shared.lock:
            while not shared.alone and (wait := self._next_stream_at() - real_time()) > 0:
                self._changed.wait(min(wait, 60))
            if shared.alone:
                return
            loss, self._loss = self._loss, None
            goes_home = self._current is not None and self._current.version == self.version
            if goes_home:
                self._go_home_at = real_time() + jitter.uniform(5, 30)
            node = link.nodes.all()[0] if goes_home else connection.node
            stream = Stream(link, node, self.gates, self.version)
        if loss:
            self.log_state(loss[0])
            connection.pause(loss[1])
            link.fail_over(connection, loss[0])
            return
        try:
            stream.read()
        except ClusterError as error:
            stream.close()
            if not goes_home:
                connection.node = stream.connection.node
                self._on_refusal(error)
                link.fail_over(connection, error)
            return
        connection.node = stream.connection.node
        self._adopt(stream, connection)

    def _next_stream_at(self) -> float:
        if not (stream := self._current):
            return -inf
        if stream.version != self.version:
            return self._reopen_at
        return self._go_home_at if stream.connection.node != self._link.nodes.all()[0] else inf

    def _on_refusal(self, error: ClusterError) -> None:
        with self._shared.lock:
            at = real_time() + self._shared.settings.unreachable_after
            for gate in set(self.gates) - self._current.gates if self._current else ():
                gate.set_offline_at(min(at, gate.state.offline_at))
        self.log_state(error)

    def _adopt(self, stream: Stream, planner: Connection) -> None:
        with self._shared.lock:
            if self._shared.alone:
                stream.close()
                return
            self._threads.start("stream", lambda: self._follow(stream, planner))
            if self._current:
                self._current.connection.stop()
            self._current, self._loss = stream, None
            self._link.node, self._link.streaming = stream.connection.node, True
            self._reopen_at = real_time() + max(len(stream.gates) * _SECONDS_PER_CIRCUIT, stream.keep)
            self._go_home_at = inf
            self._plan_return(stream)
            self._set_offline_at(inf)
            for gate in self.gates:
                gate.set_offline_at(inf)
        self.log_state(None)

    def _plan_return(self, stream: Stream) -> None:
        if not stream.spread:
            self._go_home_at = inf
        elif self._go_home_at == inf:
            self._go_home_at = real_time() + jitter.uniform(5, 30)
            self._changed.notify_all()

    def _follow(self, stream: Stream, planner: Connection) -> None:
        link, shared = self._link, self._shared
        try:
            with closing(stream):
                while True:
                    stream.read()
                    with shared.lock:
                        if self._current is stream:
                            planner.failures = 0
                            self._plan_return(stream)
        except ClusterError as error:
            with shared.lock:
                now = shared.wake_time()
                if self._current is not stream or shared.alone:
                    return
                delay = jitter.uniform(0.5, 2) * stream.spread
                self._current, self._loss, link.streaming = None, (error, delay), False
                if shared.extra_time:
                    link.reconnect_at = now + delay
                self._on_loss(min(now, stream.expected_at))
                self._changed.notify_all()

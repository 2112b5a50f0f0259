"""Delivers the events of the cluster to a callback, and resumes on any node."""

import threading
from collections import deque
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field
from urllib.parse import urlencode

from ._base.log import log
from ._base.wire import Json, encode, key_of
from ._errors import ClusterError, ConfigError
from ._session.link import no_quorum
from ._session.process import forbids_daemon_threads, is_uwsgi_master
from ._session.runtime import Runtime
from ._session.threads import new_thread
from ._transport.connection import Connection

_SILENCE_SECONDS = 7
_MAX_LOCAL_EVENTS = 10_000
# Longer lists of names would not fit into a URL. The client then chooses the events itself.
_MAX_NAMES_BYTES = 8000
_TRANSITIONS = {"open": "circuit_opened", "half_open": "circuit_half_opened", "closed": "circuit_closed"}


@dataclass(frozen=True)
class Event:
    """An event. `data` has all fields of events.proto, and `cursor` is for `subscribe(after=..)`.

    The type "gap" says that events are lost: the cluster has removed them, or was replaced.
    """

    type: str
    circuit: str | None = None
    scope: str | None = None
    previous_state: str | None = None
    new_state: str | None = None
    reason: str | None = None
    cursor: str = ""
    data: Json = field(default_factory=dict, repr=False)

    @property
    def subtype(self) -> str | None:
        """Repeats a newer `type`, such as "suspension_started".

        A cluster below feature level 15 gives these events the type "configured".
        """
        return self.data.get("subtype") or None

    @property
    def condition(self) -> str | None:
        """For "condition_change" and "condition_updated": healthy, limited, down or forced."""
        return self.data.get("condition")


def _event(data: Json, cursor: str = "") -> Event:
    name = data.get("name", {})
    details = {key: data.get(key) for key in ("previous_state", "new_state", "reason")}
    return Event(data["type"], name.get("identifier"), name.get("scope"), **details, cursor=cursor, data=data)


class Subscription:
    """See `Client.subscribe`. `error` is set if the cluster has ended it for good."""

    def __init__(self, runtime: Runtime, callback: Callable[[Event], object], query: Json) -> None:
        """@private Programs get a subscription from `Client.subscribe`."""
        self.error: ClusterError | None = None
        self._link, self._shared, self._callback, self._query = runtime.link, runtime.shared, callback, query
        self._keys = {key_of(name) for name in query["names"]}
        self._started, self._stopped, self._offered = threading.Event(), threading.Event(), threading.Event()
        self._local: deque[Event] = deque()
        if forbids_daemon_threads():
            raise ConfigError("a subscription needs a daemon thread: subscribe in the main interpreter")
        self._connection = None if runtime.shared.alone else runtime.link.connect()
        if self._connection and is_uwsgi_master():
            log.warning("a subscription in the master of uWSGI can make workers hang: use `postfork`")
        self._thread = new_thread("subscription", self._run)
        with self._shared.lock:
            self._thread.start()
            self._shared.listeners.add(self)
        if self._connection and not self._started.wait(self._shared.settings.timeout):
            log.warning("the subscription begins when the cluster answers")
        if self.error:
            self.close()
            raise self.error

    def close(self, timeout: float = 5) -> None:
        """Ends the subscription. Waits for at most `timeout` seconds for a running callback."""
        if not self._shared.is_own[0]:
            return
        with self._shared.lock:
            self._shared.listeners.discard(self)
        self._stopped.set()
        self._offered.set()
        if self._connection:
            self._connection.stop()
        if self._thread is not threading.current_thread():
            self._thread.join(max(timeout, 0))

    def __enter__(self) -> Subscription:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _offer(self, name: Json, previous: str, state: str, reason: str | None) -> None:
        kind = _TRANSITIONS[state]
        types = [kind, "state_change"]
        data = {"type": kind, "name": name, "previous_state": previous, "new_state": state, "reason": reason}
        if "closed" in (previous, state):
            types.append("condition_change")
            data["condition"] = "healthy" if state == "closed" else "down"
        offered = {"names": [name], "scopes": [name.get("scope", "")], "events": types}
        if all(not self._query[key] or any(v in self._query[key] for v in offered[key]) for key in offered):
            if len(self._local) <= _MAX_LOCAL_EVENTS:
                self._local.append(_event(data) if len(self._local) < _MAX_LOCAL_EVENTS else Event("gap"))
            self._offered.set()

    def _run(self) -> None:
        # With gevent, this loop also exists in the child of a fork.
        while self._shared.is_own[0] and (self._local or not (self._stopped.is_set() or self.error)):
            if self._local:
                # The lock waits for the end of the change, so that the callback's calls obey it.
                with self._shared.lock:
                    event = self._local.popleft()
                self._deliver(event)
            elif self._connection and not self._connection.stopped:
                try:
                    self._follow(self._connection)
                except ClusterError as error:
                    self._recover(self._connection, error)
            else:
                self._offered.wait()
                self._offered.clear()

    def _follow(self, connection: Connection) -> None:
        query = {key: encode(v) if key == "names" else v for key, v in self._query.items() if v}
        if chooses := len(query.get("names", "")) > _MAX_NAMES_BYTES:
            del query["names"]
        path = f"/v1/events?{urlencode(query, doseq=True)}"
        with closing(connection.stream(path, None, self._link.attempt_seconds)) as messages:
            for cursor, message in messages:
                connection.allow_silence(_SILENCE_SECONDS)
                if self._stopped.is_set():
                    return
                if "event" not in message and not message.get("progress", message).get("has_quorum"):
                    raise no_quorum(connection.node)
                self._query["from"], connection.failures = f"after:{cursor}", 0
                self._started.set()
                if "event" in message:
                    event = _event(message["event"], cursor)
                    if not chooses or (event.scope, event.circuit) in self._keys:
                        self._deliver(event)

    def _recover(self, connection: Connection, error: ClusterError) -> None:
        if error.reason in ("EVENTS_COMPACTED", "CURSOR_FOREIGN"):
            self._query["from"] = "oldest"
            self._deliver(Event("gap", reason=str(error)))
        elif error.temporary:
            self._link.fail_over(connection, error)
        else:
            log.error("the subscription has ended: %s", error)
            self.error = error
            self._started.set()

    def _deliver(self, event: Event) -> None:
        try:
            self._callback(event)
        except Exception:
            log.exception("the callback of a subscription failed")

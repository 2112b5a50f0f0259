"""The client: its settings, and one runtime for each process."""

from __future__ import annotations

import inspect
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from math import inf
from typing import ClassVar
from weakref import WeakSet

from ._circuit import Circuit, Matcher
from ._errors import ConfigError
from ._failure import CONTROL
from ._policy import Policy, to_json
from ._runtime import Runtime
from ._settings import Endpoint, File, OnUnreachable, Settings, default_timeout, variable
from ._subscription import Event, Subscription
from ._transport import Json

Exceptions = type[Exception] | Iterable[type[Exception]] | Matcher
_MAX_METADATA_ENTRIES, _MAX_METADATA_BYTES = 32, 1024
_clients: WeakSet[Client] = WeakSet()


@dataclass(frozen=True)
class Health:
    """Whether the circuits in use get updates, and the number of outcomes that were given up."""

    connected: bool
    dropped: int


class Client:
    """A client for all threads, event loops and forks of a program. It connects at its first use.

    Times are in seconds. The README describes each setting and its variable. Raises `ConfigError`
    for an invalid setting, and without endpoints unless `standalone` is set.
    """

    _isolated: ClassVar[bool] = False

    def __init__(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        standalone: bool | None = None,
        service: str | None = None,
        ca: File | None = None,
        cert: File | None = None,
        key: File | None = None,
        token: str | None = None,
        token_file: File | None = None,
        timeout: float | None = None,
        acquire_timeout: float = 1,
        report_interval: float = 1,
        unreachable_after: float = 3,
        on_unreachable: OnUnreachable = "local",
    ) -> None:
        if standalone is None:
            standalone = variable("STANDALONE") in ("1", "true")
        if endpoints is None:
            endpoints = variable("ENDPOINTS") or ""
        texts = endpoints.split(",") if isinstance(endpoints, str) else endpoints
        ca = ca or variable("CA")
        nodes = {Endpoint.parse(text.strip(), bool(ca)) for text in texts if text.strip() and not standalone}
        if not (nodes or standalone or Client._isolated):
            raise ConfigError(
                "no endpoints: pass them or set BRAMA_ENDPOINTS. To work without a cluster, "
                "pass standalone=True or set BRAMA_STANDALONE=1"
            )
        self._settings = Settings(
            endpoints=list(nodes),
            service=service or os.path.basename("".join(sys.argv[:1])) or "python",
            ca=_absolute(ca),
            cert=_absolute(cert or variable("CERT")),
            key=_absolute(key or variable("KEY")),
            token=token or variable("TOKEN"),
            token_file=_absolute(token_file or (None if token else variable("TOKEN_FILE"))),
            timeout=default_timeout() if timeout is None else timeout,
            acquire_timeout=acquire_timeout,
            report_interval=report_interval,
            unreachable_after=unreachable_after,
            on_unreachable=on_unreachable,
        )
        self._settings.check()
        self._runtimes: dict[int, Runtime] = {}
        self._registrations: dict[tuple[str | None, str], Json] = {}
        _clients.add(self)

    def circuit(
        self,
        name: str,
        policy: Policy | None = None,
        *,
        scope: str | None = None,
        metadata: Mapping[str, str] | None = None,
        exclude: Exceptions = (),
        ignore: Exceptions = (),
    ) -> Circuit:
        """Declares a circuit. Its first use registers it, unless the cluster has it already.

        Exceptions in `exclude` count as successes, and those in `ignore` for no rule. Both take
        types or a predicate. Raises `ConfigError` for an invalid name or too much metadata.
        """
        full_name = ({} if scope is None else {"scope": scope}) | {"identifier": name}
        for part in full_name.values():
            if not isinstance(part, str) or CONTROL.search(part) or not 0 < len(part.encode()) <= 255:
                raise ConfigError(f"{part!r} must be a text of 1 to 255 bytes without control characters")
        texts = {str(key): str(value) for key, value in (metadata or {}).items()}
        sizes = [len(text.encode(errors="replace")) for entry in texts.items() for text in entry]
        if len(texts) > _MAX_METADATA_ENTRIES or max(sizes, default=0) > _MAX_METADATA_BYTES:
            raise ConfigError("metadata can have at most 32 entries of 1 KiB")
        # Handles of one circuit share this, so it does not matter which of them is used first.
        registration = self._registrations.setdefault((scope, name), {"policy": {}, "metadata": {}})
        if policy:
            registration["policy"] = to_json(policy)
        if texts:
            registration["metadata"] = texts
        return Circuit(self._runtime, full_name, registration, _matcher(exclude), _matcher(ignore))

    def subscribe(
        self,
        callback: Callable[[Event], object],
        *circuits: Circuit,
        events: str | Iterable[str] = "state_change",
        scope: str | None = None,
        after: str | None = None,
    ) -> Subscription:
        """Calls `callback` in a thread of this process, for each event once and in order.

        Without `circuits` and `scope` it gets those of all circuits, and with `events=()` all
        types. `after` is the cursor of an earlier event. Waits for at most `timeout` for the
        cluster, and keeps trying after that. Raises `ClusterError` if the cluster refuses.
        """
        if inspect.iscoroutinefunction(callback):
            raise TypeError("the callback runs in a thread: use loop.call_soon_threadsafe in a `def`")
        query = {
            "names": [circuit._name for circuit in circuits],
            "events": [events] if isinstance(events, str) else list(events),
            "scopes": [] if scope is None else [scope],
            "from": after and f"after:{after}",
        }
        return Subscription(self._runtime(), callback, query)

    def health(self) -> Health:
        """What this process knows, without a request."""
        runtime = self._runtime()
        connected = not runtime.alone and {watcher.offline_at for watcher in runtime.watchers} == {inf}
        return Health(connected, runtime.reporter.dropped)

    def flush(self, timeout: float | None = None) -> bool:
        """Reports all outcomes so far. Returns whether the cluster took them within `timeout`."""
        return self._runtime().reporter.flush(self._settings.timeout if timeout is None else timeout)

    def close(self, timeout: float | None = None) -> bool:
        """Like `flush`, and ends the threads. Later calls in this process are decided locally."""
        return self._runtime().close(self._settings.timeout if timeout is None else timeout)

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _runtime(self) -> Runtime:
        # `setdefault` is atomic. A lock could be held during a fork.
        runtimes, pid = self._runtimes, os.getpid()
        return runtimes.get(pid) or runtimes.setdefault(pid, Runtime(self._settings, Client._isolated))


def _absolute(file: File | None) -> str | None:
    return os.path.abspath(file) if file else None


def _matcher(exceptions: Exceptions) -> Matcher:
    if not isinstance(exceptions, type | Iterable):
        return exceptions
    types = (exceptions,) if isinstance(exceptions, type) else tuple(exceptions)
    if not all(isinstance(kind, type) for kind in types):
        raise ConfigError("exclude and ignore take exception types, or one predicate")
    return lambda error: isinstance(error, types)


def _retire_runtimes(close: bool = False) -> None:
    for client in list(_clients):
        runtimes, client._runtimes = client._runtimes, {}
        for runtime in runtimes.values():
            if close:
                runtime.close()
            runtime.retire()


@contextmanager
def isolated() -> Iterator[None]:
    """Makes all clients standalone, with new circuits, until the block ends."""
    previous, Client._isolated = Client._isolated, True
    _retire_runtimes(close=True)
    try:
        yield
    finally:
        Client._isolated = previous
        _retire_runtimes(close=True)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_retire_runtimes)

"""The client: its settings, and one runtime for each process."""

import inspect
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, ClassVar, get_args
from weakref import WeakSet, finalize

from ._api.attempt import view_seconds
from ._base.wire import Json
from ._circuit import Circuit, checked_seconds
from ._errors import ConfigError
from ._outcome.reason import CONTROL
from ._policy import Policy, to_json
from ._rules import Matcher, Namer, Outcome, Rules
from ._session.runtime import MAX_GATES, Runtime
from ._settings import Endpoint, File, OnUnreachable, Reasons, Settings, default_timeout, variable
from ._subscription import Event, Subscription
from ._transport.tls import check_tls

Exceptions = type[Exception] | Iterable[type[Exception]] | Matcher
_MAX_METADATA_ENTRIES, _MAX_METADATA_BYTES = 32, 1024
_clients: WeakSet[Client] = WeakSet()
_runtimes: WeakSet[Runtime] = WeakSet()


@dataclass(frozen=True)
class Health:
    """Whether the client gets updates, and the number of outcomes that it has given up.

    `last_error` explains the latest failed attempt or refused policy. It stays after a recovery.
    """

    connected: bool
    dropped: int
    last_error: str | None = None


class Client:
    """A client for all threads, event loops and forks of a program. It connects at its first use.

    Times are in seconds. REFERENCE.md describes each setting and its variable. Raises `ConfigError`
    for an invalid setting, and without endpoints unless `standalone` is set.
    """

    _isolated: ClassVar[bool] = False
    # Only a stated service follows by default, because programs share names such as `gunicorn`.
    _names_service = False
    # How many declarations the last search for unused ones has left.
    _kept = 0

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
        stream: bool | None = None,
        reasons: Reasons | None = None,
        reason: Namer | None = None,
        classify: Namer | None = None,
        drop_limit: float | None = None,
        on_call: Callable[[Circuit, Outcome, float], object] | None = None,
        on_connectivity: Callable[[bool], object] | None = None,
        warn_unseen: bool | None = None,
        opentelemetry: bool = False,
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
        _check_functions(reason=reason, classify=classify, on_call=on_call, on_connectivity=on_connectivity)
        telemetry = None
        if opentelemetry:
            try:
                from . import _otel
            except ImportError as error:
                raise ConfigError(
                    "opentelemetry=True needs the extra `otel`: install brama-client[otel]"
                ) from error
            telemetry, on_connectivity = _otel.begin_call, partial(_otel.on_connectivity, on_connectivity)
        self._settings = Settings(
            endpoints=list(nodes),
            service=service or variable("SERVICE") or os.path.basename("".join(sys.argv[:1])) or "python",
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
            stream=variable("STREAM") not in ("0", "false") if stream is None else stream,
            on_connectivity=on_connectivity,
            warn_unseen=variable("WARN_UNSEEN") not in ("0", "false") if warn_unseen is None else warn_unseen,
        )
        self._names_service = bool(service or variable("SERVICE"))
        self._settings.check()
        check_tls(self._settings)
        chosen: Any = reasons or variable("REASONS") or "type"
        if chosen not in get_args(Reasons):
            raise ConfigError(f"reasons and BRAMA_REASONS must be one of {get_args(Reasons)}")
        self._rules = Rules(
            reasons=chosen,
            reason=reason,
            classify=classify,
            drop_limit=checked_seconds("drop_limit", drop_limit),
            on_call=on_call,
            telemetry=telemetry,
        )
        self._runtimes: dict[int, Runtime] = {}
        self._registrations: dict[tuple[str | None, str], Json] = {}
        _clients.add(self)

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"_runtimes": {}}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        _clients.add(self)

    def circuit(
        self,
        name: str,
        policy: Policy | None = None,
        *,
        scope: str | None = None,
        follow_deployment: bool | None = None,
        metadata: Mapping[str, str] | None = None,
        exclude: Exceptions = (),
        ignore: Exceptions = (),
        timeout: float | None = None,
        stream_timeout: float | None = None,
        drop_limit: float | None = None,
        reason: Namer | None = None,
        classify: Namer | None = None,
    ) -> Circuit:
        """Declares a circuit. Its first use registers it, unless the cluster has it already.

        If the program states its `service`, its newest process also sets the `policy` of a circuit
        that exists, unless another service uses that. `follow_deployment` decides this explicitly.

        Exceptions in `exclude` count as successes, and those in `ignore` for no rule. Both take
        types or a predicate. A call fails with the class `timeout` if it runs for `timeout`
        seconds, or if it is cancelled while it hangs. With `drop_limit`, it hangs after so many
        seconds. `reason` and `classify` give the reason and the class for an exception, or None for
        the client's own choice. `stream_timeout` is the longest wait for the first or the next item
        of a stream, and does not affect other calls.

        Raises `ConfigError` for an invalid name or option, or too much metadata.
        """
        _check_functions(reason=reason, classify=classify)
        if not isinstance(follow_deployment, bool | None):
            raise ConfigError(f"follow_deployment must be True or False, not {follow_deployment!r}")
        rules = replace(
            self._rules,
            timeout=checked_seconds("timeout", timeout),
            stream_timeout=checked_seconds("stream_timeout", stream_timeout),
            drop_limit=checked_seconds("drop_limit", drop_limit) or self._rules.drop_limit,
            reason=reason or self._rules.reason,
            classify=classify or self._rules.classify,
        )
        full_name = ({} if scope is None else {"scope": scope}) | {"identifier": name}
        for part in full_name.values():
            if not isinstance(part, str) or CONTROL.search(part) or not 0 < len(part.encode()) <= 255:
                raise ConfigError(f"{part!r} must be a string of 1 to 255 bytes without control characters")
        texts = {str(key): str(value) for key, value in (metadata or {}).items()}
        sizes = [len(text.encode(errors="replace")) for entry in texts.items() for text in entry]
        if len(texts) > _MAX_METADATA_ENTRIES or max(sizes, default=0) > _MAX_METADATA_BYTES:
            raise ConfigError("metadata can have at most 32 entries of 1 KiB")
        # Handles of one circuit share this, so it does not matter which of them is used first.
        if len(self._registrations) > self._kept + 2 * MAX_GATES:
            self._forget_declarations()
        registration = self._registrations.setdefault((scope, name), {"metadata": {}})
        if policy:
            registration["policy"] = to_json(policy)
            if not self._settings.endpoints:
                self._runtime().warn_of_ignored_options(registration["policy"])
        if follow_deployment:
            registration.setdefault("policy", {})
        if follow_deployment is not None:
            registration["follow"] = follow_deployment or registration.get("follow", False)
            registration.pop("follow_by_default", None)
        elif policy and self._names_service and "follow" not in registration:
            registration["follow_by_default"] = True
        if texts:
            registration["metadata"] = texts
        return Circuit(self._runtime, full_name, registration, _matcher(exclude), _matcher(ignore), rules)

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
        types. "condition_change" selects those with which the fleet starts and stops rejecting
        calls. They are for people and dashboards: to pause, use `Circuit.wait_ready`.

        `after` is the cursor of an earlier event. Waits for at most `timeout` for the cluster, and
        keeps trying after that. Raises `ClusterError` if the cluster refuses.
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
        """What this process knows. A new client connects, and waits as its first call would."""
        runtime = self._runtime()
        connected = runtime.connected(view_seconds(runtime.shared))
        return Health(connected, runtime.shared.dropped, runtime.link.last_error)

    def flush(self, timeout: float | None = None) -> bool:
        """Reports all outcomes so far. Returns whether the cluster took them within `timeout`."""
        return self._runtime().flush(self._settings.timeout if timeout is None else timeout)

    def close(self, timeout: float | None = None) -> bool:
        """Like `flush`, and ends the threads. Later calls in this process are decided locally.

        Without a `timeout`, it gives up as soon as all nodes refuse connections.
        """
        limit = self._settings.timeout if timeout is None else timeout
        return self._runtime().close(limit, wait_if_down=timeout is not None)

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _forget_declarations(self) -> None:
        """Drops the older ones of circuits that the process has forgotten. Handles keep theirs."""
        gates = self._runtime().gates
        older = list(self._registrations)[:-MAX_GATES]
        for key in older:
            if key not in gates:
                self._registrations.pop(key, None)
        self._kept = sum(key in gates for key in older)

    def _runtime(self) -> Runtime:
        runtime = self._runtimes.get(os.getpid()) or self._new_runtime()
        runtime.is_current[0] = True
        return runtime

    def _replace_runtimes(self, runtimes: dict[int, Runtime]) -> None:
        earlier, self._runtimes = self._runtimes, runtimes
        for runtime in earlier.values():
            runtime.is_current[0] = False

    def _new_runtime(self) -> Runtime:
        new = Runtime(self._settings, Client._isolated)
        # `setdefault` is atomic. A lock could be held during a fork.
        if (runtime := self._runtimes.setdefault(os.getpid(), new)) is new:
            _runtimes.add(new)
            if not new.shared.standalone:
                finalize(self, new.release).atexit = False
        return runtime


def _absolute(file: File | None) -> str | None:
    return os.path.abspath(file) if file else None


def _check_functions(**functions: object) -> None:
    for name, function in functions.items():
        if function is not None and (not callable(function) or inspect.iscoroutinefunction(function)):
            raise ConfigError(f"{name} must be a function that is not `async`, not {function!r}")


def _matcher(exceptions: Exceptions) -> Matcher | None:
    if not isinstance(exceptions, type | Iterable):
        return exceptions
    types = (exceptions,) if isinstance(exceptions, type) else tuple(exceptions)
    if not all(isinstance(kind, type) for kind in types):
        raise ConfigError("exclude and ignore take exception types, or one predicate")
    return partial(_is_one_of, types) if types else None


def _is_one_of(types: tuple[type, ...], error: Exception) -> bool:
    return isinstance(error, types)


def _disown_runtimes() -> None:
    for client in list(_clients):
        client._replace_runtimes({})
    for runtime in list(_runtimes):
        runtime.disown()


@contextmanager
def isolated() -> Iterator[None]:
    """Makes all clients standalone, with new circuits, until the block ends.

    Earlier subscriptions stay. Those of a standalone client get the events of the block.
    """
    previous, Client._isolated = Client._isolated, True
    earlier = {client: client._runtimes for client in _clients}
    borrowed = []
    for client, runtimes in earlier.items():
        client._replace_runtimes({})
        if (runtime := runtimes.get(os.getpid())) and runtime.shared.standalone:
            listeners = client._runtime().shared.listeners
            listeners |= runtime.shared.listeners
            borrowed.append((listeners, runtime.shared.listeners))
    try:
        yield
    finally:
        Client._isolated = previous
        for listeners, lent in borrowed:
            listeners -= lent
        for client in list(_clients):
            for runtime in client._runtimes.values():
                runtime.close(client._settings.timeout)
            client._replace_runtimes(earlier.get(client, {}))


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_disown_runtimes)

"""The ways to guard a call, and requests about one circuit."""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import wraps
from os import getpid
from time import monotonic
from types import CoroutineType
from typing import Any, ParamSpec, TypeVar, cast
from urllib.parse import quote

from ._errors import ClusterError, Rejected, log
from ._failure import Failure, describe, of_exception
from ._gate import Gate, Ticket
from ._outcomes import Kind
from ._policy import Policy, to_json
from ._runtime import Runtime
from ._transport import Json
from ._view import seconds

P = ParamSpec("P")
T = TypeVar("T")
Function = TypeVar("Function", bound=Callable[..., Any])
Matcher = Callable[[Exception], bool]


@dataclass(frozen=True)
class Status:
    """A circuit with the totals of the whole fleet. `data` has all fields of types.proto."""

    state: str
    failure_count: int
    successes: int
    failures: int
    ignored: int
    rejected: int
    data: Json = field(repr=False)


class Circuit:
    """A circuit; see `Client.circuit`. It is a decorator for `def` and `async def`.

    A guarded call raises `Rejected` if it is not made. Its own exceptions pass unchanged.
    """

    def __init__(
        self,
        runtime: Callable[[], Runtime],
        name: Json,
        registration: Json,
        exclude: Matcher,
        ignore: Matcher,
    ) -> None:
        self.name: str = name["identifier"]
        self.scope: str | None = name.get("scope")
        self._runtime, self._name, self._registration = runtime, name, registration
        self._exclude, self._ignore = exclude, ignore
        self._cached: Gate | None = None

    def __repr__(self) -> str:
        return f"Circuit({self.name!r}, scope={self.scope!r})"

    def __call__(self, function: Function) -> Function:
        return self._decorate(function, None)

    def with_fallback(self, fallback: Callable[..., object]) -> Callable[[Function], Function]:
        """A decorator. A rejected call returns `fallback(rejected, *args, **kwargs)`."""
        return lambda function: self._decorate(function, fallback)

    def call(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Guards one call."""
        gate = self._gate()
        return self._run(gate, gate.fast or gate.admit(), function, args, kwargs)

    async def call_async(
        self, function: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> T:
        """Guards one call. It never blocks the event loop."""
        gate = self._gate()
        return await self._run_async(gate, gate.fast or await gate.admit_async(), function, args, kwargs)

    def guard(self) -> Call:
        """Guards the block of a `with` or `async with`."""
        return Call(self)

    @property
    def state(self) -> str:
        """What this process knows, without a request: "closed", "open" or "half_open"."""
        gate = self._gate()
        with gate.runtime.lock:
            breaker = gate.local_breaker(monotonic())
            return breaker.state_at(monotonic()) if breaker else gate.view.state

    def register(self) -> None:
        """Registers the circuit now, also after somebody has unregistered it.

        Raises `ClusterError`. If that is `temporary`, the client keeps trying.
        """
        gate = self._gate()
        with gate.runtime.lock:
            if gate.view.missing:
                gate.seen, gate.unregistered = 0, False
        if not gate.runtime.alone:
            wanted = {"name": self._name, "register": gate.registration}
            _fetch_view(gate, wanted, monotonic() + gate.runtime.settings.timeout)

    def status(self) -> Status:
        """Reports the outcomes so far, and reads the status. Raises `ClusterError`."""
        gate = self._gate()
        if gate.runtime.alone:
            with gate.runtime.lock:
                gate.settle(monotonic())
                count = max((run.failures for run in gate.runs.values()), default=0)
                totals = dict(gate.outcomes.old.summary.counts)
                data: Json = {"state": self.state, "failure_count": count, "totals": totals}
        else:
            data = self._request("", None)["circuit"]
        totals = {key: data["totals"].get(key, 0) for key in ("successes", "failures", "ignored", "rejected")}
        return Status(data["state"], data.get("failure_count", 0), **totals, data=data)

    def open(self, reason: str | None = None, expiry: float | None = None) -> None:
        """Opens the circuit for all, for `expiry` seconds or as its policy says.

        Needs the role `operate`. Raises `ClusterError`.
        """
        self._command("/open", "open", {"reason": reason} | to_json(Policy(expiry=expiry)))

    def reset(self, reason: str | None = None) -> None:
        """Closes the circuit and clears its failure count. Role and errors are as for `open`."""
        self._command("/reset", "closed", {"reason": reason})

    def _command(self, path: str, state: str, body: Json) -> None:
        gate = self._gate()
        if not gate.runtime.alone:
            self._request(path, body | {"actor": gate.runtime.settings.service})
            return
        with gate.runtime.lock:
            if breaker := gate.local_breaker(now := monotonic()):
                expiry = seconds(body.get("expiry", {}), "ms") or gate.view.offline.open
                breaker.enter(state, body["reason"], now + expiry)
                gate.runs.clear()
                gate.changed()

    def _request(self, action: str, body: Json | None) -> Json:
        gate = self._gate()
        runtime = gate.runtime
        deadline = monotonic() + runtime.settings.timeout
        if gate.view.missing:
            _fetch_view(gate, gate.wanted(), deadline)
        if not runtime.reporter.flush(deadline - monotonic()) and monotonic() >= deadline:
            raise ClusterError("the cluster has not acknowledged the outcomes in time")
        query = f"?scope={quote(self.scope, safe='')}" if self.scope else ""
        path = f"/v1/circuits/{quote(self.name, safe='')}{action}{query}"
        response = runtime.request(path, body, deadline, repeatable=body is None)
        # The next call must not decide by an older state than the caller has seen.
        while (gate.view.generation or 0) < response["circuit"]["generation"] and monotonic() < deadline:
            _fetch_view(gate, gate.wanted(), deadline)
            runtime.stopped.wait(0.005)
        return response

    def _gate(self) -> Gate:
        gate = self._cached
        # Some servers, such as uWSGI, fork without Python's hooks.
        if gate is None or gate.runtime.pid != getpid():
            gate = self._cached = self._runtime().gate(self._name, self._registration)
        return gate

    def _decorate(self, function: Function, fallback: Callable[..., object] | None) -> Function:
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError("a generator runs after its call: use `with circuit.guard()` inside it")

        def guarded(*args: Any, **kwargs: Any) -> Any:
            gate = self._gate()
            try:
                ticket = gate.fast or gate.admit()
            except Rejected as rejected:
                if fallback is None:
                    raise
                return fallback(rejected, *args, **kwargs)
            return self._run(gate, ticket, function, args, kwargs)

        async def guarded_async(*args: Any, **kwargs: Any) -> Any:
            gate = self._gate()
            try:
                ticket = gate.fast or await gate.admit_async()
            except Rejected as rejected:
                if fallback is None:
                    raise
                result = fallback(rejected, *args, **kwargs)
                return await result if inspect.isawaitable(result) else result
            return await self._run_async(gate, ticket, function, args, kwargs)

        is_async = any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))
        return cast(Function, wraps(function)(guarded_async if is_async else guarded))

    def _run(self, gate: Gate, ticket: Ticket, function: Callable[..., T], args: Any, kwargs: Any) -> T:
        try:
            result = function(*args, **kwargs)
        except BaseException as error:
            gate.end(ticket, *self._classify(error))
            raise
        if type(result) is CoroutineType:  # A lambda or another decorator hides an `async def`.
            return cast(T, self._run_async(gate, ticket, lambda work: work, (result,), {}))
        gate.succeed(ticket)
        return result

    async def _run_async(
        self, gate: Gate, ticket: Ticket, function: Callable[..., Awaitable[T]], args: Any, kwargs: Any
    ) -> T:
        try:
            result = await function(*args, **kwargs)
        except BaseException as error:
            gate.end(ticket, *self._classify(error))
            raise
        gate.succeed(ticket)
        return result

    def _classify(self, error: BaseException) -> tuple[Kind, Failure | None]:
        try:
            if not isinstance(error, Exception) or isinstance(error, Rejected) or self._ignore(error):
                return "ignored", None
            if self._exclude(error):
                return "successes", None
        except Exception:
            log.exception("`ignore` or `exclude` of %r failed, so the call counts as a failure", self)
        return "failures", of_exception(error)


def _fetch_view(gate: Gate, wanted: Json, deadline: float) -> None:
    runtime = gate.runtime
    response = runtime.request("/v1/client/sync", runtime.envelope() | {"circuits": [wanted]}, deadline)
    runtime.log_warning(response)
    if not response.get("has_quorum"):
        raise ClusterError("the node has no quorum")
    runtime.apply(response, streamed=False)
    for view in response.get("views", ()):
        if error := view.get("error"):
            raise ClusterError(f"{gate}: {error['message']}", error["reason"], 400)


class Call:
    """One guarded block. Its end is the outcome, unless `fail` or `ignore` has come first."""

    __slots__ = ("_circuit", "_gate", "_ticket")

    def __init__(self, circuit: Circuit) -> None:
        self._circuit: Circuit = circuit
        self._ticket: Ticket | None = None

    def fail(self, reason: str, *, error_class: str = "", retry_after: float | None = None) -> None:
        """Counts a failure. `retry_after` is the seconds for which the dependency asks to wait."""
        self._end("failures", describe(str(reason), str(error_class or ""), retry_after))

    def ignore(self) -> None:
        """Counts the call as one that says nothing about the dependency."""
        self._end("ignored", None)

    def _end(self, kind: Kind, failure: Failure | None) -> None:
        if ticket := self._ticket:
            self._ticket = None
            self._gate.end(ticket, kind, failure)

    def __enter__(self) -> Call:
        self._gate: Gate = self._circuit._gate()
        self._ticket = self._gate.fast or self._gate.admit()
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if error is not None:
            self._end(*self._circuit._classify(error))
        elif ticket := self._ticket:
            self._ticket = None
            self._gate.succeed(ticket)

    async def __aenter__(self) -> Call:
        self._gate = self._circuit._gate()
        self._ticket = self._gate.fast or await self._gate.admit_async()
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self.__exit__(kind, error, traceback)

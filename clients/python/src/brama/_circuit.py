"""The public classes of a circuit: its guards, its commands and its status."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from inspect import CO_ASYNC_GENERATOR, CO_GENERATOR, iscoroutinefunction
from math import inf
from typing import Any, cast

from ._admission.decide import awaits_view
from ._admission.gate import Gate
from ._api import commands, ready
from ._api.attempt import Attempt, Binding, caller_of
from ._api.decorator import NotPlain, decorate, run, run_plain
from ._api.lazy_results import run_async
from ._api.limits import Reschedule
from ._api.streams import Stream
from ._api.waits import Wakeup, waiting
from ._base.wire import Json
from ._errors import ConfigError
from ._outcome.verdict import describe
from ._policy import Policy, to_json
from ._rules import Matcher, Rules
from ._session.runtime import Runtime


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

    @property
    def condition(self) -> str | None:
        """One of healthy, failing, limited, down and forced."""
        return self.data.get("condition")

    @property
    def replicated_condition(self) -> str | None:
        """The condition that events tell, which is never failing."""
        return self.data.get("replicated_condition")

    @property
    def shedding(self) -> Json | None:
        """`share`, `cause`, `reason` and `since`, while an adaptive circuit sheds load."""
        return self.data.get("shedding")

    @property
    def limit(self) -> Json | None:
        """Set while running calls are limited: `running` for a client, `total` for the fleet."""
        return self.data.get("limit")


class Circuit:
    """A circuit; see `Client.circuit`. It is a decorator for `def` and `async def`.

    A guarded call raises `Rejected` if it is not made, and `CallTimeout` if its `timeout` cancels
    it. Its own exceptions pass unchanged. If it returns a coroutine, a future, a new generator or a
    stream, it counts when that ends. A returned HTTP response counts by its status and its body.
    """

    def __init__(
        self,
        runtime: Callable[[], Runtime],
        name: Json,
        registration: Json,
        exclude: Matcher | None,
        ignore: Matcher | None,
        rules: Rules | None = None,
    ) -> None:
        """@private Programs get a circuit from `Client.circuit`."""
        self.name: str = name["identifier"]
        self.scope: str | None = name.get("scope")
        self._runtime, self._name, self._registration = runtime, name, registration
        self._rules = replace(rules or Rules(), exclude=exclude, ignore=ignore)
        self._cached: Binding | None = None

    def __repr__(self) -> str:
        return f"Circuit({self.name!r}, scope={self.scope!r})"

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"_cached": None}

    def __deepcopy__(self, _memo: object) -> Circuit:
        return self  # A circuit stands for a state that the whole fleet shares.

    def __call__[Function: Callable[..., Any]](self, function: Function) -> Function:
        return cast(Function, decorate(self, function, None))

    def with_fallback[Function: Callable[..., Any]](
        self, fallback: Callable[..., object]
    ) -> Callable[[Function], Function]:
        """A decorator. A rejected call returns `fallback(rejected, *args, **kwargs)`."""
        return lambda function: decorate(self, function, fallback)

    def call[**P, T](self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Guards one call."""
        result: T = run_plain(self, function, args, kwargs)
        if result is not NotPlain:
            return result
        attempt = Attempt(self)
        if not attempt.admit_at_once():
            if attempt.gate.delays_siblings() and iscoroutinefunction(function):
                return cast(T, self.call_async(function, *args, **kwargs))
            attempt.wait()
        return cast(T, run(attempt, function, args, kwargs))

    async def call_async[**P, T](
        self, function: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> T:
        """Guards one call. It never blocks the event loop."""
        attempt = Attempt(self)
        attempt.join_task()
        if not attempt.admit_at_once():
            await attempt.wait_async()
        result: T = await run_async(attempt, lambda: function(*args, **kwargs))
        return result

    def guard(self, *, timeout: float | None = None, stream_timeout: float | None = None) -> Call:
        """Guards the block of a `with` or `async with`. The limits replace those of the circuit.

        With `stream_timeout`, the block is a stream from its start, and must use `Call.item`.
        """
        return Call(self, timeout, stream_timeout)

    @property
    def state(self) -> str:
        """What this process knows: "closed", "open" or "half_open".

        At the first use of the circuit, it waits for the cluster as a guarded call does.
        """
        runtime, shared = self._runtime(), (gate := self._gate()).shared
        if not gate.watched:
            runtime.watch(gate)
        caller = caller_of(gate, inf, shared.now())
        with waiting(gate, gate.waiters, wakeup := Wakeup()):
            while True:
                with shared.lock:
                    now = shared.wake_time()
                    if (seconds := awaits_view(gate, caller, now) - now) <= 0:
                        gate.check(now)
                        return gate.state.name_at(now)
                (runtime.inline.work if runtime.inline else wakeup.wait)(seconds)

    def ready_in(self) -> float:
        """The seconds until this process should try its next call, or 0 for now. Always finite.

        It never blocks, makes no request, and reserves nothing, so that call can still be rejected.
        A limit and a ramp are no pause. A circuit is ready before its first call.
        """
        return ready.ready_in(self._gate())

    def wait_ready(self, timeout: float) -> bool:
        """Waits until `ready_in` is 0, for at most `timeout` seconds. Returns whether it is.

        Closing the client ends the wait. Raises `ConfigError` if `timeout` is no number.
        """
        return ready.wait(self._gate(), timeout)

    async def wait_ready_async(self, timeout: float) -> bool:
        """Like `wait_ready`, for asyncio and trio. It never blocks the event loop."""
        return await ready.wait_async(self._gate(), timeout)

    def register(self, timeout: float | None = None) -> None:
        """Registers the circuit now, also after somebody has unregistered it.

        Raises `ClusterError` if the cluster refuses the policy, or has not answered in `timeout`
        seconds (default: that of the client). If the error is `temporary`, the client keeps trying.
        """
        commands.register(self._runtime(), self._gate(), timeout)

    def status(self) -> Status:
        """Reports the outcomes so far, and reads the status. Raises `ClusterError`."""
        data = commands.status(self._runtime(), self._gate())
        totals = {key: data["totals"].get(key, 0) for key in ("successes", "failures", "ignored", "rejected")}
        return Status(data["state"], data.get("failure_count", 0), **totals, data=data)

    def open(self, reason: str | None = None, expiry: float | None = None) -> None:
        """Opens the circuit for all, for `expiry` seconds or as its policy says.

        Needs the role `operate`. Raises `ClusterError`.
        """
        body = {"reason": reason} | to_json(Policy(expiry=expiry))
        commands.set_state(self._runtime(), self._gate(), "open", body)

    def reset(self, reason: str | None = None) -> None:
        """Closes the circuit and clears its failure count. Role and errors are as for `open`."""
        commands.set_state(self._runtime(), self._gate(), "closed", {"reason": reason})

    def _gate(self) -> Gate:
        return self._bind().gate

    def _bind(self) -> Binding:
        """Finds the circuit in the client's current runtime, which changes in a fork or a test."""
        runtime, binding = self._runtime(), self._cached
        if binding is None or binding.runtime is not runtime:
            binding = self._cached = Binding(
                runtime, runtime.gate(self._name, self._registration, self), self._rules
            )
        return binding


def checked_seconds(name: str, value: float | None) -> float | None:
    if value is not None and not (isinstance(value, int | float) and 0 < value < inf):
        raise ConfigError(f"{name} must be a positive number of seconds, not {value!r}")
    return value


def _leaves_a_stream(error: BaseException) -> bool:
    """Whether the block that it ends stands in a generator, and not in a `contextmanager`."""
    frame = error.__traceback__.tb_frame if error.__traceback__ else None
    if not (frame and frame.f_code.co_flags & (CO_GENERATOR | CO_ASYNC_GENERATOR)):
        return False
    return not (frame.f_back and frame.f_back.f_globals.get("__name__") == "contextlib")


class Call:
    """One guarded block. Its end is the outcome, unless `fail` or `ignore` has come first."""

    __slots__ = ("_attempt", "_circuit", "_limit", "_reschedule", "_stream", "_stream_timeout", "_timeout")

    def __init__(
        self, circuit: Circuit, timeout: float | None = None, stream_timeout: float | None = None
    ) -> None:
        self._circuit: Circuit = circuit
        self._timeout = checked_seconds("timeout", timeout)
        self._stream_timeout = checked_seconds("stream_timeout", stream_timeout)
        self._attempt: Attempt | None = None
        self._limit: AbstractContextManager[Reschedule | None] | None = None
        self._stream: Stream | None = None

    def item(self) -> AbstractContextManager[None]:
        """Says that the block reads a stream, and has got an item. The next wait begins at once.

        Put your own work on the item, such as a `yield`, into `with call.item():`. Its time then
        counts for no limit, and its errors are not the dependency's.
        """
        if not (attempt := self._attempt) or attempt.ended:
            return nullcontext()
        if not (stream := self._stream) or stream.attempt is not attempt:
            stream = self._stream = Stream(attempt)
        stream.note_item()
        self._wait_for_item(stream)
        return self._readers_time(stream)

    def _wait_for_item(self, stream: Stream) -> None:
        stream.resume(stream.attempt.is_async)
        if self._limit and self._reschedule:
            self._reschedule(stream.attempt.seconds_left())

    @contextmanager
    def _readers_time(self, stream: Stream) -> Iterator[None]:
        stream.pause()
        if self._limit and self._reschedule:
            self._reschedule(inf)
        try:
            yield
        except BaseException:
            stream.attempt.end("ignored")
            raise
        self._wait_for_item(stream)

    def fail(self, reason: str, *, error_class: str = "", retry_after: float | None = None) -> None:
        """Counts a failure. The whole fleet can read `reason`.

        `retry_after` is the seconds for which the dependency asks to wait.
        """
        if attempt := self._attempt:
            attempt.end("failures", describe(str(reason), str(error_class or ""), retry_after))

    def ignore(self) -> None:
        """Counts the call as one that says nothing about the dependency."""
        if self._attempt:
            self._attempt.end("ignored")

    def __enter__(self) -> Call:
        attempt = Attempt(self._circuit)
        attempt.timeout = self._timeout or attempt.timeout
        if not attempt.admit_at_once():
            attempt.wait()
        return self._open(attempt, awaits=False)

    async def __aenter__(self) -> Call:
        attempt = Attempt(self._circuit)
        attempt.timeout = self._timeout or attempt.timeout
        attempt.join_task()
        if not attempt.admit_at_once():
            await attempt.wait_async()
        return self._open(attempt, awaits=True)

    def _open(self, attempt: Attempt, awaits: bool) -> Call:
        self._attempt = attempt
        attempt.enter()
        if self._stream_timeout or attempt.rules.stream_timeout:
            attempt.stream_timeout = self._stream_timeout or attempt.rules.stream_timeout
            # The circuit's limit begins with the first item, because most blocks are no streams.
            if self._stream_timeout:
                self._stream = Stream(attempt)
                self._stream.resume(awaits)
        if attempt.timeout or attempt.stream_timeout:
            self._limit = attempt.limit(awaits)
            self._reschedule = self._limit.__enter__()
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if not (attempt := self._attempt):
            return
        attempt.leave()
        if limit := self._limit:
            self._limit = None
            try:
                limit.__exit__(
                    None if error is None else type(error), error, getattr(error, "__traceback__", None)
                )
            except BaseException as timeout:
                attempt.raised(timeout)
                raise
        if error is None:
            attempt.succeed()
        else:
            attempt.hides_deliveries = not attempt.is_stream and _leaves_a_stream(error)
            attempt.raised(error)

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self.__exit__(kind, error, traceback)

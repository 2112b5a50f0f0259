"""Guards functions."""

import inspect
from collections.abc import Callable
from functools import partial, wraps
from types import CoroutineType
from typing import Any, Protocol

from ._attempt import Attempt
from ._errors import Rejected
from ._gate import Gate
from ._later import FINISHED, Deferred, Followed, follow, is_awaitable, resolved, run_async
from ._loops import asyncio_loop, trio_token
from ._rules import Rules
from ._runtime import Runtime

Function = Callable[..., Any]


class Guard(Protocol):
    """A circuit."""

    _runtime: Callable[[], Runtime]
    _rules: Rules
    # The gate of its last call.
    _cached: Gate | None

    def _begin(self) -> Attempt: ...


def run(attempt: Attempt, function: Function, args: Any, kwargs: Any) -> Any:
    """Makes an admitted call."""
    if attempt.timeout or attempt.ticket.probe:
        result = run_part(attempt, lambda: function(*args, **kwargs))
    else:
        try:
            result = function(*args, **kwargs)
        except BaseException as error:
            attempt.raised(error)
            raise
    if type(result) not in FINISHED:
        return follow(attempt, result)
    attempt.succeed()
    return result


def run_part(attempt: Attempt, work: Callable[[], Any]) -> Any:
    """Runs a part of an admitted call. Only an exception ends the call."""
    attempt.enter()
    try:
        with attempt.limit(awaits=False):
            return work()
    except BaseException as error:
        attempt.raised(error)
        raise
    finally:
        attempt.leave()


def decorate(circuit: Guard, function: Any, fallback: Function | None) -> Any:
    if isinstance(function, classmethod | staticmethod):
        return type(function)(decorate(circuit, function.__func__, fallback))
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError("a generator runs after its call: use `with circuit.guard()` inside it")
    is_async = any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))
    return wraps(function)((_guard_async if is_async else _guard)(circuit, function, fallback))


def _guard_async(circuit: Guard, function: Function, fallback: Function | None) -> Function:
    async def guarded(*args: Any, **kwargs: Any) -> Any:
        attempt = circuit._begin()
        attempt.join_task()
        try:
            if not attempt.admit_at_once():
                await attempt.wait_async()
        except Rejected as rejected:
            if fallback is None:
                raise
            return await resolved(fallback(rejected, *args, **kwargs))
        return await run_async(attempt, lambda: function(*args, **kwargs))

    return guarded


def _guard(circuit: Guard, function: Function, fallback: Function | None) -> Function:
    """A `def` can return an awaitable. Then it must wait and fall back as an `async def` does."""
    hides_async = inspect.iscoroutinefunction(inspect.unwrap(function))
    # The type of its last result.
    returned: type | None = None

    async def call_after_wait(attempt: Attempt, args: Any, kwargs: Any) -> Any:
        try:
            await attempt.wait_async()
        except Rejected as rejected:
            if fallback is None:
                raise
            return fallback(rejected, *args, **kwargs)
        return run(attempt, function, args, kwargs)

    def guarded(*args: Any, **kwargs: Any) -> Any:
        # A call of a steady circuit gets an `Attempt` only if its end needs one.
        nonlocal returned
        runtime, gate, rules = circuit._runtime(), circuit._cached, circuit._rules
        shared = runtime.shared
        if (
            gate is None
            or gate.shared is not shared
            or (ticket := gate.fast) is None
            or (began := shared.now()) >= shared.ticker.trusted_until
            or gate.standing.view.slow
            or rules.timeout
            or rules.on_call
            or runtime.needs_caller
        ):
            return admit_and_run(args, kwargs)
        try:
            result = function(*args, **kwargs)
        except BaseException as error:
            kind, failure = rules.judge(error, shared.now() - began)
            if not (failure and gate.fail_quietly(ticket, began, failure)):
                Attempt(circuit, runtime, gate, rules).resume(ticket, began).end(kind, failure)
            raise
        if (returned := type(result)) in FINISHED:
            draw = shared.random()
            with shared.lock:
                if began >= shared.ticker.resumed_at and gate.recorder.count_quietly(ticket, draw):
                    return result
        result = follow(Attempt(circuit, runtime, gate, rules).resume(ticket, began), result)
        returned = type(result)
        return result

    def admit_and_run(args: Any, kwargs: Any) -> Any:
        nonlocal returned
        attempt = circuit._begin()
        try:
            if not attempt.admit_at_once():
                if returned is CoroutineType or (returned is None and hides_async and _in_task()):
                    return resolved(Deferred(partial(call_after_wait, attempt, args, kwargs)))
                # The caller of a future or of gRPC needs the object itself, for its methods.
                if returned is Followed and not _is_of_grpc_aio(function):
                    return Deferred(partial(call_after_wait, attempt, args, kwargs))
                attempt.wait()
        except Rejected as rejected:
            if fallback is None:
                raise
            value = fallback(rejected, *args, **kwargs)
            if returned:
                awaited = hasattr(returned, "__await__")
            else:
                awaited = _in_task() and (hides_async or _belongs_to_async_client(function))
            return Deferred(partial(_ready, value)) if awaited and not is_awaitable(value) else value
        result = run(attempt, function, args, kwargs)
        returned = type(result)
        return result

    return guarded


async def _ready(value: object) -> object:
    return value


def _in_task() -> bool:
    return bool(asyncio_loop() or trio_token())


def _belongs_to_async_client(function: Function) -> bool:
    """A guess for a function that has never run, such as a method of redis.asyncio or aiohttp."""
    while isinstance(function, partial):
        function = function.func
    owner = type(getattr(function, "__self__", function))
    return hasattr(owner, "__aenter__") or _is_of_grpc_aio(function)


def _is_of_grpc_aio(function: Function) -> bool:
    return type(function).__module__.startswith("grpc.aio")

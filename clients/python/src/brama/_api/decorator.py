"""Guards functions."""

import inspect
import re
import sys
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import partial, wraps
from math import inf
from types import CoroutineType
from typing import Any

from .._admission.decide import reject_again
from .._admission.outcomes import SUCCEEDED
from .._admission.ticket import Running
from .._base.loops import asyncio_loop, in_task
from .._errors import Rejected
from .._outcome.classifier import classify_error
from .attempt import Attempt, Handle, outer_calls
from .awaitable_detection import goes_to_await
from .lazy_results import FINISHED, Deferred, Followed, follow, resolved, run_async
from .parts import run_part

Function = Callable[..., Any]
_get_outer_calls = outer_calls.get
_UNARY_RPC = re.compile(r"grpc\.aio\..*UnaryMultiCallable")
_AWAITABLE_TYPE = re.compile("Awaitable|Coroutine|RequestContextManager|^ResponseT$")


class NotPlain:
    """What `run_plain` returns if it has not made the call."""


def run(attempt: Attempt, function: Function, args: Any, kwargs: Any, awaited: bool = False) -> Any:
    """Makes an admitted call. `awaited` says that the client itself awaits the result."""
    # Only gevent can interrupt a plain function.
    if attempt.timeout and "gevent.monkey" in sys.modules:
        result = run_part(attempt, lambda: function(*args, **kwargs))
    else:
        if is_marked := attempt.is_marked:
            attempt.enter()
        try:
            result = function(*args, **kwargs)
        except BaseException as error:
            attempt.raised(error)
            raise
        finally:
            if is_marked:
                attempt.leave()
    if type(result) not in FINISHED:
        return follow(attempt, result, awaited=awaited)
    attempt.succeed()
    return result


def run_plain(circuit: Handle, function: Function, args: Any, kwargs: Any) -> Any:
    """Makes a call that needs no decision, mark or hook, as most do. Else it returns `NotPlain`.

    Such a call only registers as running, and a success that changes no decision takes no lock.
    Each step here is a measurable part of a call's cost.
    """
    if (binding := circuit._cached) is None or not binding.has_shortcut[0] or _get_outer_calls():
        return NotPlain
    gate, fail_at = binding.gate, inf
    if (ticket := next(gate.plain, None)) is None:
        return NotPlain
    shared, load, recorder = gate.shared, gate.load, gate.recorder
    began = shared.now()
    if began >= (stalls := shared.stalls).trusted_until or began >= (timers := gate.timers).next_at:
        return NotPlain
    running = Running()
    running.ticket, running.began = ticket, began
    load.slots[running] = None
    if timeout := binding.timeout:
        load.timeout = timeout
        running.fail_at = fail_at = began + timeout
        if fail_at < timers.next_at:
            timers.schedule(fail_at)
    try:
        result = function(*args, **kwargs)
    except Exception as error:
        took, works = shared.now() - began, recorder.succeeded_at > began
        kind, failure = classify_error(circuit._rules, error, took, works)
        gate.end(running, kind, failure, shared.random())
        raise
    except BaseException as error:
        Attempt(circuit, binding).take_over(running).raised(error)
        raise
    if type(result) not in FINISHED:
        return follow(Attempt(circuit, binding).take_over(running), result)
    # The call leaves its slot before it reads the clock. So if it is in time, no timer can see it.
    has_lost_slot, now, draw = load.slots.pop(running, True), shared.now(), shared.random()
    # This repeats `Recorder.count_quietly` and `Load.end`, for the case that needs no lock.
    if (
        not has_lost_slot
        and now < fail_at
        and began >= stalls.resumed_at
        and (not load.timed_out or now - began <= load.timed_out)
        and draw >= recorder.share
        and ticket is recorder.quiet
    ):
        recorder.calls.append(SUCCEEDED)
        load.success, recorder.succeeded_at = now - began, now
        return result
    gate.end(running, "successes", None, draw)
    return result


def decorate(circuit: Handle, function: Any, fallback: Function | None) -> Any:
    if isinstance(function, classmethod | staticmethod):
        return type(function)(decorate(circuit, function.__func__, fallback))
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError("a generator runs after its call: guard it with `circuit.call(generator_function)`")
    is_async = any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))
    return wraps(function)((_guard_async if is_async else _guard)(circuit, function, fallback))


def _guard_async(circuit: Handle, function: Function, fallback: Function | None) -> Function:
    async def guarded(*args: Any, **kwargs: Any) -> Any:
        attempt = Attempt(circuit)
        if fallback is not None:
            attempt.has_fallback = True
        attempt.join_task()
        try:
            if not attempt.admit_at_once():
                await attempt.wait_async()
        except Rejected as rejected:
            if fallback is None:
                raise
            return await resolved(_fall_back(attempt, fallback, rejected, args, kwargs))
        return await run_async(attempt, lambda: function(*args, **kwargs))

    return guarded


def _guard(circuit: Handle, function: Function, fallback: Function | None) -> Function:
    """The caller can await a `def`. Then it must wait and fall back as an `async def` does."""
    is_rpc = bool(_UNARY_RPC.fullmatch(f"{type(function).__module__}.{type(function).__name__}"))
    is_declared = is_rpc or _declares_awaitable(function)
    # The type of all its results so far. `Awaitable` if all were awaited, `object` for a mix or
    # for plain values.
    returned: type | None = None

    async def call_after_wait(attempt: Attempt, args: Any, kwargs: Any) -> Any:
        try:
            await attempt.wait_async()
        except Rejected as rejected:
            if fallback is None:
                raise
            return _fall_back(attempt, fallback, rejected, args, kwargs)
        return noted(run(attempt, function, args, kwargs, awaited=True))

    def guarded(*args: Any, **kwargs: Any) -> Any:
        if (result := run_plain(circuit, function, args, kwargs)) is not NotPlain:
            return result if returned is object else noted(result)
        binding = circuit._cached if fallback is None else None
        if binding and (refusal := binding.refusal(now := binding.gate.shared.now())):
            raise reject_again(binding.gate, refusal, now)
        return admit_and_run(args, kwargs)

    def admit_and_run(args: Any, kwargs: Any) -> Any:
        attempt = Attempt(circuit)
        if fallback is not None:
            attempt.has_fallback = True
        try:
            if not attempt.admit_at_once():
                if in_task() and is_awaited():
                    later = Deferred(partial(call_after_wait, attempt, args, kwargs))
                    return resolved(later) if returned is CoroutineType else later
                attempt.wait()
        except Rejected as rejected:
            if fallback is None:
                raise
            value = _fall_back(attempt, fallback, rejected, args, kwargs)
            if hasattr(returned, "_asyncio_future_blocking") and (loop := asyncio_loop()):
                # The caller expects a future of asyncio. This attribute marks them.
                return loop.create_task(resolved(value))
            expected = is_rpc or (returned is Awaitable if returned else is_declared and in_task())
            awaited = expected or is_awaited()
            return Deferred(partial(_ready, value)) if awaited and not inspect.isawaitable(value) else value
        return noted(run(attempt, function, args, kwargs))

    def noted(result: Any) -> Any:
        nonlocal returned
        if type(result) in FINISHED:
            returned = object
            return result
        kind = result.__class__ if type(result) is Followed else type(result)
        if type(result) is Followed and hasattr(kind, "__await__") and not issubclass(kind, Coroutine):
            kind = Awaitable
        if returned and returned is not kind:
            all_awaited = all(each is Awaitable or issubclass(each, Coroutine) for each in (kind, returned))
            kind = Awaitable if all_awaited else object
        returned = kind
        return result

    def is_awaited() -> bool:
        """A coroutine must be awaited. Other awaitables, such as models, have other uses, too."""
        return (returned is not None and issubclass(returned, Coroutine)) or goes_to_await()

    return guarded


def _fall_back(attempt: Attempt, fallback: Function, rejected: Rejected, args: Any, kwargs: Any) -> Any:
    """Runs a fallback. Only one that raises can make its task group cancel a probe."""
    try:
        value = fallback(rejected, *args, **kwargs)
    except Exception:
        attempt.on_failed_fallback()
        raise
    return _await_fallback(attempt, value) if attempt.probes and type(value) is CoroutineType else value


async def _await_fallback(attempt: Attempt, value: Awaitable[Any]) -> Any:
    try:
        return await value
    except Exception:
        attempt.on_failed_fallback()
        raise


async def _ready(value: object) -> object:
    return value


def _declares_awaitable(function: Function) -> bool:
    """Whether it wraps an `async def`, or is an annotated method of an async client."""
    while isinstance(function, partial):
        function = function.func
    if inspect.iscoroutinefunction(inspect.unwrap(function)):
        return True
    method: Any = function
    with suppress(Exception):  # An attribute can be missing, and annotations run here.
        is_client = hasattr(type(method.__self__), "__aenter__")
        return is_client and bool(_AWAITABLE_TYPE.search(str(method.__annotations__["return"])))
    return False

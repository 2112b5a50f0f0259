"""Guards functions."""

import inspect
import re
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import partial, wraps
from math import inf
from types import CoroutineType
from typing import Any, Protocol

from .._admission.decide import reject_again
from .._admission.gate import Gate
from .._base.loops import asyncio_loop, has_own_limits, in_task
from .._errors import Rejected
from .._outcome.classifier import classify_error
from .._rules import Rules
from .._session.runtime import Runtime
from . import attempt as _attempt
from .attempt import Attempt, outer_calls_without
from .awaitable_detection import goes_to_await
from .lazy_results import FINISHED, Deferred, Followed, follow, resolved, run_async
from .parts import run_part

Function = Callable[..., Any]
_allocate = object.__new__
_UNARY_RPC = re.compile(r"grpc\.aio\..*UnaryMultiCallable")
_AWAITABLE_TYPE = re.compile("Awaitable|Coroutine|RequestContextManager|^ResponseT$")


class Guard(Protocol):
    """What a decorator needs of its circuit."""

    _runtime: Callable[[], Runtime]
    _rules: Rules
    # The gate of its last call.
    _cached: Gate | None

    def _begin(self) -> Attempt: ...


def run(attempt: Attempt, function: Function, args: Any, kwargs: Any, awaited: bool = False) -> Any:
    """Makes an admitted call. `awaited` says that the client itself awaits the result."""
    if attempt.timeout:
        result = run_part(attempt, lambda: function(*args, **kwargs))
    else:
        if owns_slot := attempt.owns_slot:
            attempt.enter()
        try:
            result = function(*args, **kwargs)
        except BaseException as error:
            attempt.raised(error)
            raise
        finally:
            if owns_slot:
                attempt.leave()
    if type(result) not in FINISHED:
        return follow(attempt, result, awaited=awaited)
    attempt.succeed()
    return result


def decorate(circuit: Guard, function: Any, fallback: Function | None) -> Any:
    if isinstance(function, classmethod | staticmethod):
        return type(function)(decorate(circuit, function.__func__, fallback))
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError("a generator runs after its call: guard it with `circuit.call(generator_function)`")
    is_async = any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))
    return wraps(function)((_guard_async if is_async else _guard)(circuit, function, fallback))


def _guard_async(circuit: Guard, function: Function, fallback: Function | None) -> Function:
    async def guarded(*args: Any, **kwargs: Any) -> Any:
        attempt = circuit._begin()
        attempt.has_fallback = fallback is not None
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


def _guard(circuit: Guard, function: Function, fallback: Function | None) -> Function:
    """The caller can await a `def`. Then it must wait and fall back as an `async def` does."""
    is_rpc = bool(_UNARY_RPC.fullmatch(f"{type(function).__module__}.{type(function).__name__}"))
    is_declared = is_rpc or _declares_awaitable(function)
    # The type of all its results so far. `Awaitable` if all were awaited, else `object` for a mix.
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
        # A call of a steady circuit gets an `Attempt` only if its slot, timer or end needs one.
        # `gate.fast` and `gate.refusal` are cached results of the list in `decide`.
        nonlocal returned
        runtime, gate, rules = circuit._runtime(), circuit._cached, circuit._rules
        shared = runtime.shared
        if (
            gate is None
            or gate.shared is not shared
            or (began := shared.now()) >= shared.stalls.trusted_until
            or rules.on_call
            or rules.telemetry
            or rules.stream_timeout
            or runtime.needs_caller
        ):
            return admit_and_run(args, kwargs)
        outer = _attempt.outer_calls  # cloudpickle could not copy it as a global.
        if (ticket := gate.fast) is None or gate.state.view.slow:
            if (refusal := gate.refusal) and began < refusal.until and fallback is None and not outer.get():
                raise reject_again(gate, refusal, began)
            return admit_and_run(args, kwargs)
        recorder, timeout, has_slot = gate.recorder, rules.timeout, gate.state.report.load
        mark, fail_at = recorder.success_mark, inf
        call = cohort = None
        if has_slot or timeout:
            if outer.get() or (timeout and (began >= gate.timers.next_at or has_own_limits())):
                return admit_and_run(args, kwargs)
            # Until `take_over`, it has only what an inner call and the timers read.
            call = _allocate(Attempt)
            call.gate, call.ticket, call.began = gate, ticket, began
            if timeout:
                gate.timers.add(call, inf, fail_at := began + timeout)
            if has_slot:
                cohort, token = gate.load.begin(), outer.set(calls := (call,))
                if timeout:
                    gate.load.timeout = timeout
        (unanswered := gate.unanswered).running.append(None)
        try:
            result = function(*args, **kwargs)
        except BaseException as error:
            if call:
                call.take_over(circuit, runtime, rules, cohort).resume(ticket, began, mark).raised(error)
                raise
            if not isinstance(error, Exception):  # The call can be abandoned.
                Attempt(circuit, runtime, gate, rules).resume(ticket, began, mark).raised(error)
                raise
            kind, failure = classify_error(rules, error, shared.now() - began, recorder.success_mark > mark)
            draw = shared.random()
            if failure and gate.fail_quietly(ticket, began, failure, draw):
                unanswered.end_wait()
                gate.on_answer()
            else:
                Attempt(circuit, runtime, gate, rules).resume(ticket, began, mark).end(kind, failure, draw)
            raise
        finally:
            if call is not None and has_slot:
                if outer.get() is calls:
                    outer.reset(token)
                else:  # A call has begun inside, and goes on.
                    outer.set(outer_calls_without(call))
        if is_finished := type(result) in FINISHED:
            returned, draw = object, shared.random()
            with shared.lock:
                now = shared.now()
                is_late = began < shared.stalls.resumed_at or now >= fail_at
                if not is_late and recorder.count_quietly(ticket, draw):
                    unanswered.end_wait()
                    gate.on_answer()
                    if call is not None:
                        call.ended = True
                        gate.timers.remove(call)
                        if cohort is not None:
                            gate.load.end(cohort, now - began, "successes")
                    return result
        attempt = (
            call.take_over(circuit, runtime, rules, cohort)
            if call
            else Attempt(circuit, runtime, gate, rules)
        )
        attempt.resume(ticket, began, mark)
        if not is_finished:
            return noted(follow(attempt, result))
        if is_late:
            attempt.succeed()
        else:
            attempt.end("successes", None, draw)
        return result

    def admit_and_run(args: Any, kwargs: Any) -> Any:
        attempt = circuit._begin()
        attempt.has_fallback = fallback is not None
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

"""Guards results whose work continues after the function returns: generators, futures, streams.

The call must count when that work ends, and not at the return. Where a result offers a completion
callback, the client uses it. Otherwise the caller gets a wrapper that observes the end.
"""

import inspect
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine, Generator
from contextlib import _GeneratorContextManagerBase, nullcontext
from functools import cached_property, partial
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any
from weakref import proxy

from .._outcome.failure import is_failure_status
from .._outcome.results import Shape, is_of_a_database, shape_of
from .._outcome.type_cache import cached_by_type
from .._outcome.unseen import AWAIT_IT
from .attempt import Attempt
from .awaitable_detection import goes_to_await
from .observed import observe
from .parts import Owner, await_part
from .responses import end_with_result, judge
from .streams import Stream

# The types of results that need no closer look. It grows with the types that a program returns.
FINISHED = {type(None), bool, int, float, str, bytes, dict, list, tuple}
_MAX_FINISHED = 512
_OF_LAZY_RESULTS = ("__await__", "__aenter__", "__enter__", "__next__", "add_done_callback")


def follow(attempt: Attempt, result: Any, is_block: bool = False, awaited: bool = False) -> Any:
    """Ends `attempt` with the work of `result`. Returns what the caller gets."""
    kind = type(result)
    if kind is CoroutineType or (kind is GeneratorType and inspect.isawaitable(result)):
        return _awaited(Owner(attempt), result)
    if kind is GeneratorType and inspect.getgeneratorstate(result) == inspect.GEN_CREATED:
        return _iterated(Owner(attempt) if is_block else _unstarted(attempt), result)
    if kind is AsyncGeneratorType and not _has_started(result):
        return _iterated_async(Owner(attempt) if is_block else _unstarted(attempt), result)
    if issubclass(kind, _GeneratorContextManagerBase) and hasattr(result, "gen"):
        result.gen = follow(attempt, result.gen, is_block=True)
    elif issubclass(kind, Coroutine):
        return Followed(attempt, result)
    elif str(kind.__module__).startswith("grpc.") and hasattr(kind, "add_done_callback"):
        return _follow_rpc(attempt, result)
    elif hasattr(kind, "add_done_callback") and hasattr(kind, "exception") and hasattr(kind, "cancelled"):
        result.add_done_callback(partial(_end_with, attempt))
    elif ((awaitable := hasattr(kind, "__await__")) or _is_async_block(kind)) and (
        awaited or goes_to_await(is_awaitable=True)
    ):
        return Followed(attempt, result)
    else:
        end_with_result(attempt, result)
        _learn_if_finished(kind)
        if awaitable:
            attempt.gate.shared.unseen.warn(kind, attempt.gate, AWAIT_IT)
    return result


@cached_by_type
def _learn_if_finished(kind: type) -> None:
    is_lazy = shape_of(kind) != Shape(kind) or any(hasattr(kind, name) for name in _OF_LAZY_RESULTS)
    if not is_lazy and len(FINISHED) < _MAX_FINISHED:
        FINISHED.add(kind)


def _unstarted(attempt: Attempt) -> Stream:
    (stream := Stream(attempt)).pause()
    return stream


def _is_async_block(kind: type) -> bool:
    return hasattr(kind, "__aenter__") and shape_of(kind).stream not in ("open", "manager")


def _has_started(generator: Any) -> bool:
    return inspect.getasyncgenstate(generator) != inspect.AGEN_CREATED


def _is_rpc_stream(call: object) -> bool:
    return hasattr(call, "__next__") or hasattr(call, "__aiter__")


def _follow_rpc(attempt: Attempt, call: Any) -> Any:
    """With `grpc.aio`, only a stand-in can raise `CallTimeout`, or see a reader leave its loop."""
    is_async_stream = hasattr(call, "__aiter__")
    if hasattr(call, "__next__"):
        observe(Stream(attempt, "successes"), call)
    elif is_async_stream:
        attempt.is_waiting = False  # The client does not see the messages that `read()` takes.
    has_limit = attempt.timeout or (is_async_stream and attempt.rules.stream_timeout)
    if has_limit and not hasattr(call, "exception"):
        return Followed(attempt, call)
    # gRPC cancels a call that is garbage, so the callback must not keep it alive.
    type(call).add_done_callback(proxy(call), partial(_end_with_rpc, attempt))
    return Followed(attempt, call) if is_async_stream else call


def _end_with(attempt: Attempt, future: Any) -> None:
    if future.cancelled():
        attempt.abandon()
    elif (error := future.exception()) is not None:
        attempt.raised(error)
    elif _is_rpc_stream(future):
        attempt.succeed()
    else:
        # Another thread can be reading the result already.
        end_with_result(attempt, future.result(), can_observe=False)


def _end_with_rpc(attempt: Attempt, call: Any) -> None:
    try:
        if hasattr(call, "exception"):
            _end_with(attempt, call)
        elif not call.cancelled():
            _raise_for_status(call).send(None)
        elif hasattr(call, "__await__") or isinstance(
            sys.exc_info()[1], sys.modules["asyncio"].CancelledError
        ):
            attempt.abandon()
        else:  # The reader of a stream has had all that it wants.
            attempt.succeed()
    except StopIteration, ReferenceError:
        attempt.succeed()
    except Exception as error:
        attempt.raised(error)


async def _raise_for_status(call: Any) -> None:
    """Raises the error of a call of `grpc.aio`. The call has ended, so nothing here waits."""
    if (code := await call.code()).name != "OK":
        metadata = await call.initial_metadata(), await call.trailing_metadata()
        raise sys.modules["grpc.aio"].AioRpcError(code, *metadata, await call.details())


async def run_async(attempt: Attempt, start: Callable[[], Awaitable[Any]]) -> Any:
    """Awaits an admitted call. It repeats `await_part`, to save each call a coroutine."""
    attempt.enter()
    try:
        if attempt.timeout:
            with attempt.limit(awaits=True):
                result = await start()
        else:
            result = await start()
    except BaseException as error:
        attempt.raised(error)
        raise
    finally:
        attempt.leave()
    if type(result) in FINISHED:
        attempt.succeed()
    elif type(result) is AsyncGeneratorType and not _has_started(result):
        attempt.timeout = None  # It has limited the function, and must not cut the stream.
        return follow(attempt, result)
    else:
        end_with_result(attempt, result)
        _learn_if_finished(type(result))
    return result


async def _awaited(owner: Owner, work: Awaitable[Any]) -> Any:
    owner.attempt.join_task()
    return await run_async(owner.attempt, lambda: work)


def _iterated(owner: Owner, generator: Generator[Any, Any, Any]) -> Generator[Any, Any, Any]:
    attempt = owner.attempt
    attempt.enter()
    sent, thrown = None, None
    try:
        while True:
            if isinstance(owner, Stream):
                owner.resume(awaits=False)
            with attempt.limit(awaits=False) if attempt.stream_timeout else nullcontext():
                value = generator.send(sent) if thrown is None else generator.throw(thrown)
            _note_step(owner, value)
            try:
                sent, thrown = (yield value), None
            except GeneratorExit:  # The caller has had all that it wants.
                generator.close()
                return None
            except BaseException as error:
                thrown = error
    except StopIteration as stop:
        return stop.value
    except BaseException as error:
        _end_iteration(owner, error, thrown)
        generator.close()  # It still runs if its item has come too late.
        raise
    finally:
        thrown = None  # Its traceback has this frame.
        attempt.succeed()
        attempt.leave()


async def _iterated_async(owner: Owner, generator: AsyncGenerator[Any, Any]) -> AsyncGenerator[Any, Any]:
    attempt = owner.attempt
    attempt.join_task()
    attempt.enter()
    sent, thrown = None, None
    try:
        while True:
            if isinstance(owner, Stream):
                owner.resume(awaits=True)
            with attempt.limit(awaits=True):
                value = await (generator.asend(sent) if thrown is None else generator.athrow(thrown))
            _note_step(owner, value)
            if not isinstance(owner, Stream):
                attempt.timeout = None  # The next step is the exit, which must not be cancelled.
            try:
                sent, thrown = (yield value), None
            except GeneratorExit:
                await generator.aclose()
                return
            except BaseException as error:
                thrown = error
    except StopAsyncIteration:
        return
    except BaseException as error:
        _end_iteration(owner, error, thrown)
        raise
    finally:
        thrown = None
        attempt.succeed()
        attempt.leave()


def _note_step(owner: Owner, value: object) -> None:
    """A generator that is no stream is that of a `contextmanager`, and yields to its block."""
    if isinstance(owner, Stream):
        owner.note_item()
    elif not is_of_a_database(value):
        owner.attempt.is_waiting = False


def _end_iteration(owner: Owner, error: BaseException, thrown: object) -> None:
    """`thrown` is what the caller has thrown into the last step. `error` can be made from it."""
    if error is thrown and isinstance(error, Exception) and isinstance(owner, Stream):
        owner.attempt.end("ignored")
    else:
        owner.attempt.raised(error, in_block=thrown is not None)


class _Awaitable(Coroutine[Any, Any, Any]):
    """An object that runs `_run` when it is awaited or becomes a task."""

    async def _run(self) -> Any:
        raise NotImplementedError

    @cached_property
    def _coroutine(self) -> Coroutine[Any, Any, Any]:
        return self._run()

    def __await__(self) -> Generator[Any, None, Any]:
        return self._run().__await__()

    def send(self, value: Any) -> Any:
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        return self._coroutine.throw(*error)

    def close(self) -> None:
        self._coroutine.close()


class Followed(_Awaitable):
    """Stands for a coroutine with further methods, or for a result that the caller never sees."""

    def __init__(self, attempt: Attempt, target: Any) -> None:
        self._owner, self._attempt, self._target = Owner(attempt), attempt, target

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        return type(self._target)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._target, name)

    def close(self) -> Any:
        self._attempt.end("ignored")
        return self._target.close()

    async def _run(self) -> Any:
        return await _awaited(self._owner, self._target)

    async def __aenter__(self) -> Any:
        self._attempt.join_task()
        entered = await await_part(self._attempt, self._target.__aenter__)
        self._attempt.enter()
        if not is_of_a_database(self._target, entered):
            self._attempt.is_waiting = False
        # The block of a request reads its response. In any other, the time is the caller's own.
        if not isinstance(self._target, Coroutine):
            self._attempt.begin_block()
        # A cancelled exit can have committed a transaction, or can lose a connection.
        self._attempt.timeout = None
        self._head = shape_of(type(entered)).head_of(entered)
        return entered

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> Any:
        attempt, leave = self._attempt, partial(self._target.__aexit__, kind, error, traceback)
        # An error of the block comes first, because the program can have a rule for it.
        if error is None and self._head:
            judge(attempt, self._head)
        if error is None or attempt.ended:
            attempt.begin_exit()
            return await run_async(attempt, leave)
        # After a failed status of aiohttp, each error of the block counts.
        has_failed = self._head and is_failure_status(self._head.status)
        outcome, failure = attempt.classify(error, in_block=not has_failed)
        # The error of the block decides, unless it is no failure and the exit hangs.
        if failure or not attempt.begin_exit():
            attempt.end(outcome, failure)
        try:
            return await leave()
        finally:
            attempt.leave()
            attempt.end(outcome, failure)

    def __aiter__(self) -> AsyncIterator[Any]:
        async def items() -> AsyncGenerator[Any]:
            async for item in self._target:
                yield item

        stream = _unstarted(self._attempt)
        stream.earlier_owner = self._owner
        return _iterated_async(stream, items())


class Deferred(_Awaitable):
    """Stands for the awaitable, or the value of a fallback, that `start` returns."""

    def __init__(self, start: Callable[[], Awaitable[Any]]) -> None:
        self._start = start
        self._entered: Any = None

    async def _run(self) -> Any:
        return await resolved(await self._start())

    async def __aenter__(self) -> Any:
        result = await self._start()
        if not hasattr(type(result), "__aenter__"):
            return await resolved(result)
        self._entered = result
        return await result.__aenter__()

    async def __aexit__(self, *error: object) -> Any:
        return None if self._entered is None else await self._entered.__aexit__(*error)


async def resolved(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result

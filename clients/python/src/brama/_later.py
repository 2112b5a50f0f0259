"""Follows a result whose work ends after the guarded function has returned it."""

import inspect
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine, Generator
from contextlib import _GeneratorContextManagerBase
from functools import cached_property
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any

from ._attempt import Attempt
from ._outcomes import Kind

# The results of most calls, for a quick check.
FINISHED = frozenset({type(None), bool, int, float, str, bytes, dict, list, tuple})


class Owner:
    """Ends a call whose result becomes garbage before anybody has run it to its end."""

    def __init__(self, attempt: Attempt, kind: Kind = "ignored") -> None:
        self.attempt, self._kind = attempt, kind

    def __del__(self) -> None:
        self.attempt.end(self._kind)


def follow(attempt: Attempt, result: Any) -> Any:
    """Ends `attempt` with the work of `result`. Returns what the caller gets in its place."""
    kind = type(result)
    if kind is CoroutineType:
        return _awaited(Owner(attempt), result)
    if kind is GeneratorType and not inspect.isawaitable(result):
        return _iterated(Owner(attempt), result)
    if kind is AsyncGeneratorType:
        return _iterated_async(Owner(attempt), result)
    if issubclass(kind, _GeneratorContextManagerBase) and hasattr(result, "gen"):
        result.gen = follow(attempt, result.gen)
    elif is_future(result):
        result.add_done_callback(lambda future: _end_with(attempt, future))
    elif is_awaitable(result):
        return Followed(attempt, result)
    else:
        attempt.succeed()
    return result


def is_future(result: object) -> bool:
    """Whether the result runs by itself, as a future of asyncio, of an executor or of gRPC."""
    kind = type(result)
    return hasattr(kind, "add_done_callback") and hasattr(kind, "exception") and hasattr(kind, "cancelled")


def is_awaitable(result: object) -> bool:
    """Whether a task must await or iterate the result."""
    kind = type(result)
    if kind is GeneratorType:
        return inspect.isawaitable(result)
    return hasattr(kind, "__await__") or (hasattr(kind, "__aiter__") and hasattr(kind, "add_done_callback"))


def _end_with(attempt: Attempt, future: Any) -> None:
    if future.cancelled():
        attempt.end(*attempt.rules.judge_abandoned(attempt.duration()))
    elif (error := future.exception()) is not None:
        attempt.raised(error)
    else:
        attempt.succeed()


async def run_async(attempt: Attempt, start: Callable[[], Awaitable[Any]], ends: bool = True) -> Any:
    """Awaits a part of an admitted call. An exception ends the call, and with `ends` a result."""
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
    if ends:
        attempt.succeed()
    return result


async def _awaited(owner: Owner, work: Awaitable[Any]) -> Any:
    owner.attempt.join_task()
    return await run_async(owner.attempt, lambda: work)


def _iterated(owner: Owner, generator: Generator[Any, Any, Any]) -> Generator[Any, Any, Any]:
    attempt = owner.attempt
    attempt.enter()
    try:
        return (yield from generator)
    except GeneratorExit:  # The caller has had all that it wants.
        raise
    except BaseException as error:
        attempt.raised(error)
        raise
    finally:
        attempt.succeed()
        attempt.leave()


async def _iterated_async(owner: Owner, generator: AsyncGenerator[Any, Any]) -> AsyncGenerator[Any, Any]:
    attempt = owner.attempt
    attempt.join_task()
    attempt.enter()
    try:
        step = generator.asend(None)
        while True:
            with attempt.limit(awaits=True):
                value = await step
            try:
                step = generator.asend((yield value))
            except GeneratorExit:
                await generator.aclose()
                return
            except BaseException as thrown:
                step = generator.athrow(thrown)
    except StopAsyncIteration:
        return
    except BaseException as error:
        attempt.raised(error)
        raise
    finally:
        attempt.succeed()
        attempt.leave()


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
    """Stands for an awaitable that is more than a coroutine, such as a request of aiohttp."""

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
        entered = await run_async(self._attempt, self._target.__aenter__, ends=False)
        self._attempt.enter()
        return entered

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> Any:
        if error is not None:
            self._attempt.raised(error)
        return await run_async(self._attempt, lambda: self._target.__aexit__(kind, error, traceback))

    def __aiter__(self) -> AsyncIterator[Any]:
        async def items() -> AsyncGenerator[Any, None]:
            async for item in self._target:
                yield item

        return _iterated_async(self._owner, items())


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

"""The public ways to guard work. Each gets a circuit and its decorator, and gives a caller."""

import asyncio
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any, NamedTuple

from guarded_work import Work

from brama import Circuit

Caller = Callable[[Work], Any]
Decorator = Callable[[Caller], Caller]
Builder = Callable[[Circuit, Decorator], Caller]


class Way(NamedTuple):
    build: Builder
    lacks: tuple[str, ...]
    # Whether its caller needs a thread.
    blocks: bool


WAYS: dict[str, Way] = {}


def way(*lacks: str, blocks: bool = False) -> Callable[[Builder], Builder]:
    def add(build: Builder) -> Builder:
        threads_lack = ("cancel", "limit", "group") if blocks else ()
        WAYS[build.__name__.replace("_", "-")] = Way(build, lacks + threads_lack, blocks)
        return build

    return add


class Query:
    """An awaitable that is no coroutine, like a query of an ORM."""

    def __init__(self, work: Work) -> None:
        self._work = work

    def __await__(self) -> Generator[Any, None, Any]:
        return self._work.run().__await__()


class Transaction:
    """Like those of asyncpg, or its `pool.acquire()`."""

    def __init__(self, work: Work) -> None:
        self._work = work

    async def __aenter__(self) -> None:
        pass

    async def __aexit__(self, *_: object) -> None:
        await self._work.clean_up()


def _awaiting(guarded: Caller) -> Caller:
    async def call(work: Work) -> Any:
        return await guarded(work)

    return call


def _entering(guarded: Caller) -> Caller:
    async def call(work: Work) -> Any:
        async with guarded(work) as fallback:
            return fallback or await work.body()

    return call


@way()
def async_decorator(_: Circuit, decorate: Decorator) -> Caller:
    return decorate(Work.run)


@way("fallback")
def call_async(circuit: Circuit, _: Decorator) -> Caller:
    return lambda work: circuit.call_async(work.run)


@way("fallback", "later")
def async_guard(circuit: Circuit, _: Decorator) -> Caller:
    async def call(work: Work) -> Any:
        async with circuit.guard():
            return await work.run()

    return call


@way("fallback", "later")
def awaited_call(circuit: Circuit, _: Decorator) -> Caller:
    return _awaiting(lambda work: circuit.call(work.run))


@way("later")
def returned_coroutine(_: Circuit, decorate: Decorator) -> Caller:
    return _awaiting(decorate(lambda work: work.run()))


@way("later")
def returned_task(_: Circuit, decorate: Decorator) -> Caller:
    return _awaiting(decorate(lambda work: asyncio.create_task(work.run())))


@way("later")
def gathered_awaitable(_: Circuit, decorate: Decorator) -> Caller:
    query = decorate(lambda work: Query(work))

    async def call(work: Work) -> Any:
        # The client must find the taker of the query behind the branches of a later argument.
        results = await asyncio.gather(query(work), asyncio.sleep(0, 1 if work else 2))
        return results[0]

    return call


@way("later")
def entered_object(_: Circuit, decorate: Decorator) -> Caller:
    return _entering(decorate(lambda work: Transaction(work)))


@way("later")
def async_context_manager(_: Circuit, decorate: Decorator) -> Caller:
    @asynccontextmanager
    async def session(work: Work) -> AsyncIterator[None]:
        async with Transaction(work):
            yield

    return _entering(decorate(session))


@way("fallback", "later")
def async_generator(circuit: Circuit, _: Decorator) -> Caller:
    async def call(work: Work) -> Any:
        *_, row = [row async for row in circuit.call(work.rows)]
        return row

    return call


@way(blocks=True)
def blocking_decorator(_: Circuit, decorate: Decorator) -> Caller:
    return decorate(Work.run_blocking)


@way("fallback", "later", blocks=True)
def blocking_guard(circuit: Circuit, _: Decorator) -> Caller:
    def call(work: Work) -> Any:
        with circuit.guard():
            return work.run_blocking()

    return call


@way("fallback", "later", blocks=True)
def blocking_context_manager(circuit: Circuit, _: Decorator) -> Caller:
    @contextmanager
    def session(work: Work) -> Iterator[None]:
        yield
        work.clean_up_blocking()

    def call(work: Work) -> Any:
        with circuit.call(session, work):
            return work.body_blocking()

    return call


@way("fallback", "later", blocks=True)
def blocking_generator(circuit: Circuit, _: Decorator) -> Caller:
    def call(work: Work) -> Any:
        *_, row = circuit.call(work.rows_blocking)
        return row

    return call

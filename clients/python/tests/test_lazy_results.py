"""Work that ends after the guarded function has returned."""

import asyncio
import sqlite3
import threading
from collections.abc import AsyncGenerator, AsyncIterator, Generator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing, contextmanager
from functools import wraps
from typing import Any

import aiohttp
import grpc
import pytest
import requests

from brama import CallTimeout, Client, Policy
from conformance.expect import until
from support import throw, totals


def test_a_request_of_aiohttp_counts_at_its_end(brama_client: Client, url: str) -> None:
    circuit = brama_client.circuit("pay")

    async def main() -> None:
        async with aiohttp.ClientSession() as session:
            get = circuit.with_fallback(lambda *_: "cached")(session.get)
            async with get(f"{url}/200") as response:
                assert response.status == 200
            with pytest.raises(aiohttp.ClientError):
                await asyncio.create_task(get(f"{url}/hang-up"))
            circuit.open()
            unused = circuit.with_fallback(lambda *_: "cached")(session.get)
            assert [await get(url), await unused(url)] == ["cached", "cached"]  # type: ignore[comparison-overlap]

    asyncio.run(main())
    assert totals(circuit) == (1, 1, 0, 2)


def test_futures_count_at_their_end(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay")

    async def main() -> None:
        with pytest.raises(KeyError):
            await circuit.call(asyncio.get_running_loop().run_in_executor, None, throw, KeyError())

    asyncio.run(main())
    with ThreadPoolExecutor() as pool:
        circuit(pool.submit)(throw, KeyError())
    assert totals(circuit) == (0, 2, 0, 0)


def test_generators_and_context_managers_count_at_their_end(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay")

    def rows() -> Iterator[int]:
        yield 1
        raise KeyError

    async def rows_async() -> AsyncIterator[int]:
        yield 1
        raise KeyError

    async def main() -> None:
        async with circuit(asynccontextmanager(rows_async))() as row:
            assert row == 1

    with pytest.raises(KeyError), circuit(contextmanager(rows))() as row:
        assert row == 1
    with pytest.raises(KeyError):
        asyncio.run(main())
    with pytest.raises(KeyError):
        list(circuit.call(rows))
    assert next(circuit.call(rows)) == 1
    circuit.call(rows)
    assert totals(circuit) == (1, 3, 1, 0)


def test_the_fallback_of_a_hidden_coroutine_can_be_awaited(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay")
    circuit.open()
    sleep: Any = circuit.with_fallback(lambda *_: 7)(wraps(asyncio.sleep)(lambda time: asyncio.sleep(time)))

    async def main() -> None:
        assert await sleep(0) == 7

    asyncio.run(main())


def test_only_errors_of_a_dependency_count_in_a_block(brama_client: Client, url: str) -> None:
    circuit = brama_client.circuit(
        "db", Policy(max_attempts=100), classify=lambda error: "own" if type(error) is KeyError else None
    )

    @circuit
    @contextmanager
    def connection() -> Iterator[sqlite3.Connection]:
        with closing(sqlite3.connect(":memory:")) as db:
            try:
                yield db
            except IndexError as error:
                raise RuntimeError("rolled back") from error

    @circuit
    @asynccontextmanager
    async def session() -> AsyncIterator[None]:
        yield

    async def in_session(error: Exception) -> None:
        async with session():
            raise error

    async def in_request(error: Exception) -> None:
        async with aiohttp.ClientSession() as http, circuit(http.get)(f"{url}/200"):
            raise error

    def status(code: int) -> Exception:
        return requests.HTTPError(response=requests.get(f"{url}/{code}"))

    callers = [ValueError("user input"), IndexError(), sqlite3.OperationalError("no such table"), status(404)]
    for error in [*callers, TimeoutError(), ConnectionResetError(), status(503), KeyError()]:
        earlier = totals(circuit)
        with pytest.raises((type(error), RuntimeError)), connection():
            raise error
        for block in (in_session, in_request):
            with pytest.raises(type(error)):
                asyncio.run(block(error))
        assert totals(circuit)[2 if error in callers else 1] == earlier[2 if error in callers else 1] + 3


def test_what_the_reader_throws_into_a_generator_is_ignored(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay")

    def echo() -> Generator[int, int]:
        yield (yield 1)

    async def echo_async() -> AsyncGenerator[int, int]:
        yield (yield 1)

    async def main() -> None:
        rows = circuit.call(echo_async)
        assert [await anext(rows), await rows.asend(2)] == [1, 2]
        with pytest.raises(TimeoutError):
            await rows.athrow(TimeoutError())

    rows = circuit.call(echo)
    assert [next(rows), rows.send(2)] == [1, 2]
    with pytest.raises(TimeoutError):
        rows.throw(TimeoutError())
    asyncio.run(main())
    assert totals(circuit) == (0, 0, 2, 0)


@pytest.mark.parametrize("intercepted", [False, True])
def test_calls_of_grpc_aio_count_at_their_end(brama_client: Client, intercepted: bool) -> None:
    circuit = brama_client.circuit("pay", exclude=lambda error: "NOT_FOUND" in str(error))

    async def answer(code: bytes, context: Any) -> bytes:
        if code == b"hang":
            await asyncio.Event().wait()
        if code:
            await context.abort(grpc.StatusCode[code.decode()], "why")
        return b"paid"

    async def answers(code: bytes, context: Any) -> AsyncIterator[bytes]:
        yield b"first"
        yield await answer(code, context)

    class Interceptor(grpc.aio.UnaryUnaryClientInterceptor):  # type: ignore[misc]
        async def intercept_unary_unary(self, continuation: Any, details: Any, request: Any) -> Any:
            return await continuation(details, request)

    async def make_calls(channel: Any) -> None:
        pay: Any = circuit.with_fallback(lambda *_: b"later")(channel.unary_unary("/Bank/Pay"))
        read = circuit(channel.unary_stream("/Bank/Read"))

        async for _ in read(b"hang"):
            break
        while not totals(circuit)[0]:
            await asyncio.sleep(0.01)
        call = read(b"")
        assert [await call.read() for _ in range(3)] == [b"first", b"paid", grpc.aio.EOF]
        await call.code()
        assert totals(circuit) == (2, 0, 0, 0)

        call = pay(b"")
        assert (type(call).__module__[:8], await call) == ("grpc.aio", b"paid")
        for code in (b"NOT_FOUND", b"UNAVAILABLE"):
            with pytest.raises(grpc.RpcError):
                await pay(code)
        with pytest.raises(grpc.RpcError):
            _ = [item async for item in read(b"UNAVAILABLE")]
        assert totals(circuit) == (4, 2, 0, 0)

        for call in pay(b"hang"), drain(read(b"hang")):
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(call, 0.05)
        assert totals(circuit) == (4, 2, 2, 0)

        with pytest.raises(CallTimeout):
            await brama_client.circuit("pay", timeout=0.01)(channel.unary_unary("/Bank/Pay"))(b"hang")
        circuit.open()
        assert await pay(b"") == b"later"

    async def drain(call: Any) -> None:
        while await call.read():
            pass

    async def main() -> None:
        methods = {
            "Pay": grpc.unary_unary_rpc_method_handler(answer),
            "Read": grpc.unary_stream_rpc_method_handler(answers),
        }
        server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("Bank", methods)])
        target = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        await server.start()
        try:
            async with grpc.aio.insecure_channel(
                target, interceptors=[Interceptor()] * intercepted
            ) as channel:
                await asyncio.wait_for(make_calls(channel), 60)
        finally:
            await server.stop(None)

    asyncio.run(main())


def test_the_messages_of_grpc_are_items(brama_client: Client) -> None:
    circuit, done = brama_client.circuit("pay", stream_timeout=2), threading.Event()

    def answers(_: bytes, _context: Any) -> Iterator[bytes]:
        yield b"first"
        done.wait(60)

    async def read_async(target: str) -> None:
        async with grpc.aio.insecure_channel(target) as channel:
            async for _ in circuit.call(channel.unary_stream("/Bank/Read"), b""):
                pass

    methods = {"Read": grpc.unary_stream_rpc_method_handler(answers)}
    with ThreadPoolExecutor(2) as pool:
        server = grpc.server(pool, [grpc.method_handlers_generic_handler("Bank", methods)])
        target = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        server.start()
        try:
            with grpc.insecure_channel(target) as channel:
                messages = brama_client.circuit("pay").call(channel.unary_stream("/Bank/Read"), b"")
                assert next(messages) == b"first"
                assert circuit._gate().recorder.buffer.old.streams == {"first_items": 1}
                with pytest.raises(CallTimeout, match="no item"):
                    asyncio.run(read_async(target))
                done.set()
                assert list(messages) == []
        finally:
            done.set()
            server.stop(None).wait()
    until(lambda: totals(circuit), (1, 1, 0, 0))


def test_a_stream_of_grpc_ends_when_its_reader_drops_it(brama_client: Client) -> None:
    circuit, ended = brama_client.circuit("pay"), threading.Event()

    def answers(_: bytes, context: Any) -> Iterator[bytes]:
        context.add_callback(ended.set)
        yield b"first"
        ended.wait(60)

    methods = {"Read": grpc.unary_stream_rpc_method_handler(answers)}
    with ThreadPoolExecutor(1) as pool:
        server = grpc.server(pool, [grpc.method_handlers_generic_handler("Bank", methods)])
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
            assert next(circuit.call(channel.unary_stream("/Bank/Read"), b"")) == b"first"
            assert ended.wait(50)
            until(lambda: totals(circuit), (1, 0, 0, 0))
        server.stop(None).wait()

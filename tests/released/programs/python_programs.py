"""Small programs for the Python clients of the last release and of today. See ../README.md.

The arguments are VERSION=FOLDER. Each version gets a child process, with the package of its folder.
"""

import asyncio
import errno
import gzip
import logging
import os
import runpy
import smtplib
import socket
import sqlite3
import ssl
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from logging.handlers import BufferingHandler
from typing import Any
from unittest.mock import patch

import aiohttp
import asyncpg
import botocore.exceptions
import gevent
import grpc
import httpx
import psycopg
import pybreaker
import pymongo.errors
import pymysql
import redis.asyncio
import requests
import sqlalchemy.pool
import urllib3
from sqlalchemy.ext.asyncio import create_async_engine
from starlette.exceptions import HTTPException
from tortoise import Model, Tortoise, fields

import brama

Program = Callable[[], Any]
PROGRAMS: dict[str, Program] = {}
# Only a client that ignores a `timeout` of a few milliseconds waits for so long.
HANG_SECONDS = 1
COUNTS = ("successes", "failures", "ignored", "rejected")


class Order(Model):  # type: ignore[misc]
    state = fields.TextField()


class BankError(Exception):
    status: int | None = None


class Bank(BaseHTTPRequestHandler):
    """A path is a status, and its query a header."""

    def do_GET(self) -> None:
        status, _, header = self.path[1:].partition("?")
        self.send_response_only(int(status))
        self.send_header("Content-Length", "7")
        if header:
            self.send_header(*header.split("="))
        self.end_headers()
        self.wfile.write(b"PRIVATE")


class World:
    """The servers of a process, and the circuit of the running program."""

    def __init__(self) -> None:
        self._refusing, self._silent = socket.socket(), socket.create_server(("127.0.0.1", 0))
        self._refusing.bind(("127.0.0.1", 0))
        self.refusing, self.silent = self._refusing.getsockname()[1], self._silent.getsockname()[1]
        bank = ThreadingHTTPServer(("127.0.0.1", 0), Bank)
        threading.Thread(target=bank.serve_forever, daemon=True).start()
        self.url = f"http://127.0.0.1:{bank.server_port}"
        self.circuit: Any = None


def circuit(policy: dict[str, Any] | None = None, **options: Any) -> Any:
    client = brama.Client(standalone=True)
    world.circuit = client.circuit("bank", brama.Policy(**policy or {}), **options)
    return world.circuit


def program(function: Program) -> Program:
    PROGRAMS[function.__name__.replace("_", " ")] = function
    return function


def throw(error: BaseException) -> None:
    raise error


def reason_after(work: Callable[[], object]) -> object:
    guard = circuit({"max_attempts": 1})
    with suppress(Exception):
        guard.call(work)
    return guard.with_fallback(lambda rejected: rejected.reason)(int)()


@contextmanager
def leaping_time() -> Iterator[Callable[[float], None]]:
    """Yields a function that lets seconds pass at once."""
    leaps, monotonic = list[float](), time.monotonic
    with patch("time.monotonic", lambda: monotonic() + sum(leaps)):
        yield leaps.append


async def database(port: int) -> Any:
    return await asyncpg.create_pool(host="127.0.0.1", port=port, user="test", ssl=False, min_size=0)


# Kinds of work


@program
def a_value() -> object:
    return circuit().call(len, "four")


@program
def an_error() -> None:
    circuit().call(throw, ConnectionResetError())


@program
async def a_returned_coroutine_fails() -> None:
    await circuit().call(asyncio.open_connection, "127.0.0.1", world.refusing)


@program
def a_future_fails() -> None:
    with ThreadPoolExecutor(1) as pool:
        future = circuit().call(pool.submit, throw, ConnectionResetError())
    future.result()


def rows() -> Iterator[int]:
    yield 1
    raise ConnectionResetError


@program
def a_generator_fails() -> object:
    return list(circuit().call(rows))


@program
def a_started_generator() -> object:
    next(started := rows())
    return circuit().call(lambda: started) is started


@program
async def a_model_is_changed() -> object:
    order = circuit().call(Order, state="new")
    order.state = "paid"
    await order.save()
    return (await Order.get(id=order.id)).state


@program
async def a_model_is_an_argument_of_an_awaited_call() -> object:
    async def is_own(order: object) -> bool:
        return type(order) is Order

    return await is_own(circuit().call(Order, state="new"))


@program
def a_pipeline() -> object:
    return len(circuit().call(redis.asyncio.Redis().pipeline))


@program
async def an_entered_pool_fails() -> None:
    acquire = circuit()((await database(world.refusing)).acquire)
    async with acquire():
        pass


@program
async def an_entered_engine_fails() -> None:
    engine = create_async_engine(f"postgresql+asyncpg://test@127.0.0.1:{world.refusing}/test")
    async with circuit()(engine.connect)():
        pass


@program
async def an_awaited_query_fails() -> None:
    await circuit().call(Order.get, id=-1)


@program
async def a_query_fails_that_a_helper_returns() -> None:
    def find() -> Any:
        return circuit().call(Order.get, id=-1)

    await find()


@program
async def a_gathered_query_fails() -> None:
    await asyncio.gather(circuit().call(Order.get, id=-1), asyncio.sleep(0))


@program
async def a_query_fails_before_a_condition() -> None:
    await asyncio.gather(circuit().call(Order.get, id=-1), asyncio.sleep(0 if world else 1))


@program
async def queries_fail_that_are_awaited_later() -> object:
    find, handler = circuit()(Order.get), BufferingHandler(100)
    logging.getLogger("brama").addHandler(handler)
    await asyncio.gather(*[find(id=-1) for _ in range(3)], return_exceptions=True)
    return f"{sum('cannot see the end' in record.getMessage() for record in handler.buffer)} warning"


@program
async def an_awaited_pool_hangs() -> None:
    acquire = circuit(timeout=0.02)((await database(world.silent)).acquire)
    await acquire(timeout=HANG_SECONDS)


class Transaction:
    """As with asyncpg, its exit waits for the server."""

    committed = False
    seconds = 0.01

    async def __aenter__(self) -> None:
        pass

    async def __aexit__(self, *_: object) -> None:
        await asyncio.sleep(self.seconds)
        self.committed = True


@program
async def an_entered_pool_hangs() -> None:
    async with circuit(timeout=0.02).call((await database(world.silent)).acquire, timeout=HANG_SECONDS):
        pass


@program
async def a_block_outlasts_the_timeout() -> object:
    transaction = Transaction()
    with leaping_time() as leap:
        async with circuit(timeout=600).call(lambda: transaction):
            leap(601)
    return transaction.committed


@program
async def an_exit_outlasts_the_timeout() -> object:
    transaction = Transaction()
    with leaping_time() as leap:
        async with circuit(timeout=600).call(lambda: transaction):
            transaction.seconds = 700
            asyncio.get_running_loop().call_soon(leap, 701)
    return transaction.committed


@program
async def a_block_is_cancelled_after_the_timeout() -> None:
    with leaping_time() as leap:
        async with circuit(timeout=600).call(Transaction):
            leap(601)
            raise asyncio.CancelledError


@program
async def slow_queries_are_cancelled() -> None:
    connection = type("Connection", (Transaction,), {"execute": staticmethod(asyncio.sleep)})()
    with leaping_time() as leap:
        async with circuit(timeout=600).call(lambda: connection):
            for _ in range(10):
                asyncio.get_running_loop().call_soon(leap, 200)
                await connection.execute(199)
            raise asyncio.CancelledError


@program
async def a_block_with_progress_is_cancelled() -> None:
    with leaping_time() as leap:
        async with circuit(timeout=600).call(Transaction):
            for _ in range(10):
                asyncio.get_running_loop().call_soon(leap, 200)
                await asyncio.sleep(199)
            raise asyncio.CancelledError


@program
async def the_block_of_a_generator_outlasts_the_timeout() -> object:
    transaction = Transaction()

    @asynccontextmanager
    async def session() -> AsyncIterator[None]:
        async with transaction:
            yield

    with leaping_time() as leap:
        async with circuit(timeout=600).call(session):
            leap(601)
    return transaction.committed


@program
async def an_awaited_probe_fails() -> object:
    guard = circuit()
    acquire = guard((await database(world.refusing)).acquire)
    guard.open(expiry=0.001)
    await asyncio.sleep(0.01)
    with suppress(OSError):
        await acquire()
    return guard.state


@program
async def a_cancelled_call() -> None:
    await asyncio.wait_for(circuit()(asyncio.sleep)(60), 0.01)


# Fallbacks


@program
async def a_gathered_fallback() -> object:
    guard = circuit()
    orders = guard.with_fallback(lambda _: [])(lambda: Order.filter(state="lost"))
    await asyncio.gather(orders(), Order.all().count())
    guard.open()
    return [*await asyncio.gather(orders(), orders()), await asyncio.wait_for(orders(), 60)]


def falling_back(value: object) -> Any:
    (guard := circuit()).open()
    return guard.with_fallback(lambda _: value)(lambda: value)


@program
async def fallbacks_that_asyncio_awaits() -> object:
    get = falling_back(1)
    gathered = await asyncio.gather(get(), get(), return_exceptions=True)
    return [
        *gathered,
        await asyncio.wait_for(get(), timeout=60),
        await asyncio.wait_for(timeout=60, fut=get()),
    ]


@program
async def a_fallback_is_the_timeout_of_asyncio() -> object:
    limit = falling_back(60)
    work = asyncio.create_task(asyncio.sleep(0, 1))
    first = await asyncio.wait_for(work, timeout=limit())
    return [first, await asyncio.wait_for(asyncio.sleep(0, 2), limit())]


@program
async def a_fallback_is_unpacked_for_asyncio() -> object:
    jobs = falling_back([])
    return await asyncio.gather(*jobs())


@program
async def fallbacks_are_unpacked_for_an_awaited_call() -> object:
    async def total(*prices: int) -> int:
        return sum(prices)

    (guard := circuit()).open()
    return await total(*map(guard.with_fallback(lambda *_: 1)(len), "ab"))


@program
async def a_fallback_in_a_list_after_awaited_results() -> object:
    guard = circuit()
    orders = guard.with_fallback(lambda _: [])(lambda: Order.filter(state="lost"))
    await orders()
    guard.open()
    return await asyncio.gather(*[orders() for _ in range(2)])


@program
async def an_awaited_fallback_before_any_result() -> object:
    (guard := circuit()).open()
    return await guard.with_fallback(lambda _: "cached")((await database(world.refusing)).acquire)()


@program
async def the_fallback_of_a_model() -> object:
    guard = circuit()
    fetch = guard.with_fallback(lambda _: None)(lambda: Order(state="new"))
    fetch()
    guard.open()
    return fetch() is None


# Errors in a block


def in_a_block(work: Callable[[], object]) -> None:
    @contextmanager
    def connection() -> Iterator[None]:
        yield

    with circuit()(connection)():
        work()


@program
def a_mail_server_hangs_up_in_a_block() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(target=lambda: server.accept()[0].close()).start()
        in_a_block(lambda: smtplib.SMTP("127.0.0.1", server.getsockname()[1], "localhost"))


@program
def a_refused_recipient_in_a_block() -> None:
    in_a_block(lambda: throw(smtplib.SMTPRecipientsRefused({"nobody": (550, b"unknown")})))


@program
def a_bad_upload_in_a_block() -> None:
    in_a_block(lambda: gzip.decompress(b"no archive"))


@program
def a_full_disk_in_a_block() -> None:
    in_a_block(lambda: throw(OSError(errno.ENOSPC, "No space left on device")))


@program
def tls_breaks_in_a_block() -> None:
    in_a_block(lambda: throw(ssl.SSLEOFError(ssl.SSL_ERROR_EOF, "EOF occurred in violation of protocol")))


@program
def no_route_in_a_block() -> None:
    in_a_block(lambda: throw(OSError(errno.EHOSTUNREACH, "No route to host")))


@program
def mysql_is_lost_in_a_block() -> None:
    in_a_block(lambda: throw(pymysql.OperationalError(2013, "Lost connection to MySQL server during query")))


@program
def a_violated_check_of_mysql_in_a_block() -> None:
    in_a_block(lambda: throw(pymysql.OperationalError(3819, "Check constraint 'positive' is violated.")))


@program
def psycopg_is_lost_in_a_block() -> None:
    in_a_block(lambda: psycopg.connect(host="127.0.0.1", port=world.refusing, gssencmode="disable"))


@program
def a_locked_row_of_psycopg_in_a_block() -> None:
    in_a_block(lambda: throw(psycopg.errors.LockNotAvailable("could not obtain lock on row")))


@program
async def postgres_shuts_down_in_a_block() -> None:
    @asynccontextmanager
    async def session() -> AsyncIterator[None]:
        yield

    async with circuit()(session)():
        raise asyncpg.AdminShutdownError("terminating connection due to administrator command")


@program
def bad_input_in_a_block() -> None:
    in_a_block(lambda: int("input"))


@program
def a_missing_file_in_a_block() -> None:
    in_a_block(lambda: os.stat(f"{__file__}.missing"))


@program
def a_missing_table_of_sqlite_in_a_block() -> None:
    with closing(sqlite3.connect(":memory:")) as db:
        in_a_block(lambda: db.execute("select * from missing"))


async def in_a_request(status: int) -> None:
    async with aiohttp.ClientSession() as session, circuit()(session.get)(f"{world.url}/{status}"):
        raise BankError


@program
async def an_own_error_after_503() -> None:
    await in_a_request(503)


@program
async def an_own_error_after_200() -> None:
    await in_a_request(200)


# Pools, limiters and mistakes


def exhaust(acquire: Callable[[], object], others_succeed: bool) -> None:
    """The pool has one connection. Its holder hangs, while other calls can succeed."""
    guard, held = circuit(), acquire()

    def wait() -> object:
        if others_succeed:
            other = threading.Thread(target=guard.call, args=[int])
            other.start()
            other.join()
        return acquire(), held

    guard.call(int)
    guard.call(wait)


def pool_of_sqlalchemy() -> Callable[[], object]:
    pool = sqlalchemy.pool.QueuePool(lambda: sqlite3.connect(":memory:"), 1, max_overflow=0, timeout=0.01)
    return lambda: pool.connect()


def pool_of_httpx() -> Callable[[], object]:
    client = httpx.Client(
        limits=httpx.Limits(max_connections=1), timeout=httpx.Timeout(60, pool=0.01), verify=False
    )
    return lambda: client.send(client.build_request("GET", f"{world.url}/200"), stream=True)


def pool_of_urllib3() -> Callable[[], object]:
    pool: Any = urllib3.connection_from_url(world.url, maxsize=1, block=True)
    return lambda: pool.urlopen("GET", "/200", pool_timeout=0.01, preload_content=False)


def pool_of_redis() -> Callable[[], object]:
    pool = redis.BlockingConnectionPool(max_connections=1, timeout=0.01)
    takers: Iterator[Any] = iter([pool.pool.get, pool.get_connection])
    return lambda: next(takers)()


def pool_of_pymongo() -> Callable[[], object]:
    takers: Iterator[Any] = iter([int, lambda: throw(pymongo.errors.WaitQueueTimeoutError("Timed out"))])
    return lambda: next(takers)()


def add_programs_of(pool: Callable[[], Callable[[], object]]) -> None:
    name = f"a {pool.__name__.replace('_', ' ')} times out"
    PROGRAMS[name] = lambda: exhaust(pool(), others_succeed=False)
    PROGRAMS[f"{name} while calls succeed"] = lambda: exhaust(pool(), others_succeed=True)


for each in (pool_of_sqlalchemy, pool_of_httpx, pool_of_urllib3, pool_of_redis, pool_of_pymongo):
    add_programs_of(each)


@program
def a_full_queue() -> None:
    (queue := asyncio.Queue[int](1)).put_nowait(1)
    circuit().call(queue.put_nowait, 1)


@program
def another_breaker() -> None:
    (breaker := pybreaker.CircuitBreaker()).open()
    circuit().call(breaker.call, int)


@program
def a_wrapped_rejection() -> None:
    (error := BankError()).__cause__ = brama.Rejected("other")
    circuit().call(throw, error)


@program
def an_invalid_header_of_a_request() -> None:
    circuit().call(requests.get, world.url, headers={"Key": "a\nb"})


@program
def an_invalid_header_for_the_standard_library() -> None:
    circuit().call(HTTPConnection("127.0.0.1", world.refusing).request, "GET", "/", headers={"Key": "a\nb"})


@program
def an_own_error_about_a_header() -> None:
    circuit().call(throw, ValueError("Invalid header in the answer of the bank"))


@program
def an_invalid_retry_after() -> None:
    with requests.Session() as session:
        session.mount("http://", requests.adapters.HTTPAdapter(max_retries=2))
        circuit().call(session.get, f"{world.url}/503?Retry-After=0.5")


@program
def two_lengths_of_a_response() -> None:
    circuit().call(requests.get, f"{world.url}/200?Content-Length=8")


@program
def an_invalid_url() -> None:
    circuit().call(requests.get, "nothing://127.0.0.1")


@program
def an_invalid_redirect_for_requests() -> None:
    circuit().call(requests.get, f"{world.url}/302?Location=nothing://127.0.0.1")


@program
def an_invalid_redirect_for_httpx() -> None:
    url = f"{world.url}/302?Location=nothing://127.0.0.1"
    circuit().call(httpx.get, url, follow_redirects=True, verify=False)


@program
def a_timeout_of_gevent() -> None:
    circuit().call(throw, gevent.Timeout())


@contextmanager
def rpc(answer: Callable[[bytes, Any], object]) -> Iterator[Any]:
    methods = {"Pay": grpc.unary_unary_rpc_method_handler(answer)}
    with ThreadPoolExecutor(1) as pool:
        server = grpc.server(pool, [grpc.method_handlers_generic_handler("Bank", methods)])
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        try:
            with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
                yield channel.unary_unary("/Bank/Pay")
        finally:
            server.stop(None).wait()


@program
def the_server_cancels_an_rpc() -> None:
    with rpc(lambda _, context: context.abort(grpc.StatusCode.CANCELLED, "restarting")) as pay:
        circuit().call(pay, b"")


@program
def the_caller_cancels_an_rpc() -> None:
    cancelled = threading.Event()
    with rpc(lambda *_: cancelled.wait(60) and b"") as pay:
        (future := pay.future(b"")).cancel()
        cancelled.set()
        circuit().call(future.result)


# Classes and reasons


def get(status: int) -> None:
    requests.get(f"{world.url}/{status}").raise_for_status()


@program
def an_ignored_status_with_a_rule_for_its_type() -> None:
    circuit({"classes": {"404": "ignored", "HTTPError": 3}}).call(get, 404)


@program
def an_ignored_timeout_with_a_rule_for_its_type() -> None:
    guard = circuit({"classes": {"timeout": "ignored", "ReadTimeout": 3}})
    guard.call(requests.get, f"http://127.0.0.1:{world.silent}", timeout=(60, 0.01))


@program
def an_ignored_type_with_a_rule_for_its_status() -> None:
    missing = type("NoSuchKey", (botocore.exceptions.ClientError,), {})
    error = missing({"ResponseMetadata": {"HTTPStatusCode": 404}}, "GetObject")
    circuit({"classes": {"NoSuchKey": "ignored", "404": 3}}).call(throw, error)


@program
def a_returned_503() -> object:
    return circuit().call(requests.get, f"{world.url}/503").status_code


@program
def an_ignored_range() -> None:
    circuit({"classes": {"4xx": "ignored", "HTTPError": 3}}).call(get, 404)


@program
def an_exact_status_in_an_ignored_range() -> None:
    circuit({"classes": {"4xx": "ignored", "429": 3}}).call(get, 429)


@program
def one_count_for_a_range() -> object:
    guard = circuit({"classes": {"5xx": 2}})
    for status in (502, 503):
        with suppress(requests.HTTPError):
            guard.call(get, status)
    return guard.state


@program
def the_reason_of_an_error_with_a_status() -> object:
    error = BankError("the ledger is locked")
    error.status = 500
    return reason_after(lambda: throw(error))


@program
def the_reason_of_a_status_for_a_network_error() -> object:
    (error := HTTPException(502, detail="the bank is unreachable")).__cause__ = ConnectionRefusedError()
    return reason_after(lambda: throw(error))


@program
def the_reason_of_a_status_with_a_copied_body() -> object:
    return reason_after(lambda: throw(HTTPException(502, detail=requests.get(f"{world.url}/500").text)))


@program
def the_reason_of_an_error_with_a_response() -> object:
    response = requests.get(f"{world.url}/500")
    return reason_after(lambda: throw(requests.HTTPError(response.text, response=response)))


@program
def the_reason_of_a_duplicate_key() -> object:
    return reason_after(lambda: throw(pymysql.IntegrityError(1062, "PRIVATE")))


@program
def the_reason_of_a_full_database() -> object:
    return reason_after(lambda: throw(pymysql.OperationalError(1040, "Too many connections")))


async def run(version: str) -> None:
    logging.getLogger().addHandler(logging.NullHandler())
    await Tortoise.init(db_url="sqlite://:memory:", modules={"shop": ["programs"]})
    await Tortoise.generate_schemas()
    for name, function in PROGRAMS.items():
        world.circuit = None
        try:
            value = function()
            result = f"returns {await value if asyncio.iscoroutine(value) else value}"
        except BaseException as error:
            result = f"raises {type(error).__name__}"
        totals = vars(world.circuit.status()) if world.circuit else {}
        counted = ", ".join(f"{key} {totals[key]}" for key in COUNTS if totals.get(key))
        print(f"{version} | {name} | {result}; {counted or 'no call'}", flush=True)
    await Tortoise.close_connections()


def run_in_a_child(version: str, folder: str) -> None:
    """A fork keeps the libraries, whose import takes longer than all programs."""
    if child := os.fork():
        if os.waitpid(child, 0)[1]:
            sys.exit(f"the programs have stopped with {version}")
        return
    for name in [name for name in sys.modules if name.partition(".")[0] == "brama"]:
        del sys.modules[name]
    sys.path.insert(0, folder)
    runpy.run_path(__file__, {"VERSION": version}, "programs")
    os._exit(0)


if __name__ == "__main__":
    for variable in [
        name for name in os.environ if name.lower().endswith("_proxy") or name.startswith("BRAMA_")
    ]:
        del os.environ[variable]
    for argument in sys.argv[1:]:
        run_in_a_child(*argument.split("=", 1))
else:
    world = World()
    asyncio.run(run(globals()["VERSION"]))

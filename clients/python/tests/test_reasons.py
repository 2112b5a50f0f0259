"""An error's text stays in its process. The errors are those of real libraries."""

import asyncio
import json
import socket
import ssl
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from typing import Any

import aiohttp
import asyncpg
import freezegun
import httpx
import psycopg
import pymysql
import pytest
import redis
import requests
import sqlalchemy
from test_facts import ApiError, caused, declined, entry_after

import brama.httpx
import brama.requests
from brama import Circuit, Client, Policy, Rejected
from conformance.cluster import Cluster
from conformance.expect import until
from conformance.ports import HOST, reserve
from conformance.proxy import Proxy
from support import fail, reason_of, throw

MARKER = "MARKER4711"
ONE = Policy(max_attempts=1)
Work = Callable[[Circuit, int], object]


@pytest.fixture(scope="module")
def plain_cluster() -> Iterator[Cluster]:
    """Without TLS, a proxy can read the requests."""
    with ExitStack() as owner:
        yield Cluster(owner, nodes=1)


@pytest.fixture
def recorder(owner: ExitStack, plain_cluster: Cluster) -> Proxy:
    return Proxy(owner, plain_cluster.ports)


def connect(recorder: Proxy, **settings: Any) -> Client:
    return Client(recorder.endpoints, timeout=40, acquire_timeout=40, unreachable_after=60, **settings)


def url_of(port: int) -> str:
    return f"http://{HOST}:{port}/bot:{MARKER}/send?token=SECRET"


def post(port: int) -> None:
    requests.post(url_of(port))


def wrap(port: int) -> None:
    try:
        post(port)
    except OSError as error:
        raise RuntimeError(f"cannot tell {MARKER}: {error}") from error


def gather(port: int) -> None:
    try:
        post(port)
    except OSError as error:
        raise ExceptionGroup(MARKER, [error, KeyError(MARKER)]) from None


async def get_with_aiohttp(port: int) -> None:
    async with aiohttp.ClientSession() as session:
        await session.get(url_of(port))


def with_requests_adapter(circuit: Circuit, port: int) -> None:
    with requests.Session() as session:
        session.mount("http://", brama.requests.Adapter(circuit))
        session.get(url_of(port))


def with_httpx_adapter(circuit: Circuit, port: int) -> None:
    with httpx.Client(transport=brama.httpx.Transport(circuit, httpx.HTTPTransport())) as http:
        http.get(url_of(port))


async def with_async_adapter(circuit: Circuit, port: int) -> None:
    transport = brama.httpx.AsyncTransport(circuit, httpx.AsyncHTTPTransport())
    async with httpx.AsyncClient(transport=transport) as http:
        await http.get(url_of(port))


def guarded(work: Callable[[int], object]) -> Work:
    return lambda circuit, port: circuit.call(work, port)


REFUSALS: dict[str, tuple[Work, str]] = {
    "requests": (guarded(post), "ConnectionError"),
    "wrapper": (guarded(wrap), "RuntimeError"),
    "group": (guarded(gather), "ConnectionError"),
    "urllib": (guarded(lambda port: urllib.request.urlopen(url_of(port))), "URLError"),
    "socket": (guarded(lambda port: socket.create_connection((HOST, port))), "ConnectionRefusedError"),
    "aiohttp": (guarded(lambda port: asyncio.run(get_with_aiohttp(port))), "ClientConnectorError"),
    "redis": (
        guarded(lambda port: redis.Connection(HOST, port, client_name=MARKER).connect()),
        "ConnectionError",
    ),
    "psycopg": (guarded(lambda port: psycopg.connect(host=HOST, port=port, user=MARKER)), "OperationalError"),
    "requests adapter": (with_requests_adapter, "ConnectionError"),
    "httpx adapter": (with_httpx_adapter, "ConnectError"),
    "async adapter": (lambda circuit, port: asyncio.run(with_async_adapter(circuit, port)), "ConnectError"),
}


@pytest.mark.parametrize("classify", [None, lambda _: "own"], ids=["default class", "own class"])
@pytest.mark.parametrize("way", REFUSALS)
def test_a_node_gets_the_refusal_and_no_text(
    way: str, classify: Any, recorder: Proxy, owner: ExitStack, request: pytest.FixtureRequest
) -> None:
    work, name = REFUSALS[way]
    with connect(recorder) as client:
        circuit = client.circuit(request.node.name, ONE, classify=classify)
        with suppress(Exception):
            work(circuit, reserve(owner))
        assert circuit.status().data["last_reason"] == f"{name}: ECONNREFUSED"
        assert reason_of(circuit) == f"{name}: ECONNREFUSED"
    assert MARKER not in json.dumps(recorder.requests)


def test_the_log_has_the_cleaned_text(
    recorder: Proxy, owner: ExitStack, caplog: pytest.LogCaptureFixture
) -> None:
    with connect(recorder) as client:
        circuit = client.circuit("logged", ONE)
        with suppress(OSError):
            circuit.call(post, reserve(owner))
        reason_of(circuit)
        until(lambda: caplog.text, {"$has": "The last failure in this process: ConnectionError: HTTP"})
    assert (f"/bot:{MARKER}/send" in caplog.text, "SECRET" in caplog.text) == (True, False)


@pytest.mark.parametrize(("age", "is_named"), [(59, True), (61, False)])
def test_the_log_names_only_a_recent_failure(
    age: int, is_named: bool, caplog: pytest.LogCaptureFixture
) -> None:
    with freezegun.freeze_time() as clock:
        circuit = Client(standalone=True).circuit("pay")
        for text in ("first", "second", "last"):
            fail(circuit, OSError(text))
        clock.tick(age)
        circuit.open()
        with pytest.raises(Rejected):
            circuit.call(int)
    [line] = caplog.messages
    assert line.endswith("OSError: last" if is_named else "somebody has opened it")


def test_a_node_gets_a_text_on_request(recorder: Proxy, owner: ExitStack) -> None:
    with connect(recorder, reasons="text") as client:
        circuit = client.circuit("text")
        with suppress(OSError):
            circuit.call(post, reserve(owner))
        reason = circuit.status().data["last_reason"]
    assert (MARKER in reason, "SECRET" in reason) == (True, False)


def test_a_node_gets_a_stated_reason(recorder: Proxy, url: str) -> None:
    with connect(recorder) as client, requests.Session() as session:
        circuit = client.circuit("stated", reason=lambda error: f"{error} token=SECRET")
        with circuit.guard() as call:
            call.fail("over the quota")
        assert circuit.status().data["last_reason"] == "over the quota"
        fail(circuit, OSError("chosen"))
        assert circuit.status().data["last_reason"] == "chosen token=***"
        session.mount("http://", brama.requests.Adapter(circuit))
        session.get(f"{url}/{MARKER}/503")
        assert circuit.status().data["last_reason"] == "HTTP status 503"


def test_errors_keep_their_meanings(recorder: Proxy) -> None:
    with connect(recorder) as client:
        circuit = client.circuit("meanings", Policy(adaptive=True))
        fail(circuit, declined())
        fail(circuit, pymysql.IntegrityError(1062, f"Duplicate entry '{MARKER}'"))
        assert circuit.status().data["wrong_requests"] == 2
        # Only its code tells this 400 from a client error.
        fail(circuit, ApiError(status=400, code="ThrottlingException", message=MARKER))
        status = circuit.status()
    assert (status.failures, status.data["wrong_requests"]) == (3, 2)
    assert status.data["last_reason"] == "ApiError: HTTP status 400, ThrottlingException"
    assert MARKER not in json.dumps(recorder.requests)


def test_a_full_pool_differs_from_a_refusal() -> None:
    pool = redis.BlockingConnectionPool(max_connections=1, timeout=0.001)
    pool.pool.get()
    assert entry_after(pool.get_connection)["reason"] == "ConnectionError: caused by Empty"
    engine = sqlalchemy.create_engine(
        "sqlite://", poolclass=sqlalchemy.QueuePool, pool_size=1, max_overflow=0, pool_timeout=0.001
    )
    with engine.connect():
        assert entry_after(engine.connect)["reason"] == "TimeoutError"
    engine.dispose()


class BadToken(Exception):
    status_code = 401


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (KeyError(MARKER), "KeyError"),
        (declined(), "ApiError: HTTP status 402, expired_card"),
        (BadToken(MARKER), "BadToken: HTTP status 401"),
        (asyncpg.TooManyConnectionsError(MARKER), "TooManyConnectionsError: SQLSTATE 53300"),
        (pymysql.OperationalError(1040, MARKER), "OperationalError: error 1040"),
        (caused(TypeError(MARKER), OSError(104, MARKER)), "TypeError: ECONNRESET"),
        (caused(RuntimeError(MARKER), LookupError(MARKER)), "RuntimeError: caused by LookupError"),
        (caused(RuntimeError(MARKER), Exception(MARKER)), "RuntimeError"),
        (socket.gaierror(socket.EAI_NONAME, MARKER), "gaierror: EAI_NONAME"),
        (caused(OSError(1, MARKER), ssl.SSLError(1, MARKER)), "PermissionError: caused by SSLError"),
        (OSError(f"Multiple exceptions: [Errno 111] {MARKER}"), "OSError: ECONNREFUSED"),
        (BadToken("Connection refused"), "BadToken: HTTP status 401"),
        (urllib.error.URLError(MARKER), "URLError"),
        (ApiError(reason="quota"), "ApiError: quota"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_reason_has_the_type_and_what_the_error_states(error: Exception, reason: str) -> None:
    entry = entry_after(lambda: throw(error))
    assert entry["reason"] == reason
    assert MARKER not in json.dumps(entry)
    assert entry_after(lambda: throw(error), reasons="text") | {"reason": reason} == entry

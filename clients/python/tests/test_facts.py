"""The facts of failures, in the items of a report. tests/integrations/sdks has more SDKs."""

import asyncio
import sqlite3
import urllib.error
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack, suppress
from datetime import timedelta
from enum import Enum
from functools import partial
from http import HTTPStatus
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import aiohttp
import botocore.exceptions
import grpc
import httpx
import pymongo.errors
import pytest
import requests
import urllib3
from starlette.exceptions import HTTPException
from test_fast_paths import circuit_of, gate_with, unconnected

import brama.httpx
from brama import Circuit
from brama._base.wire import Json, encode
from support import throw

Code = Enum("Code", {"NOT_FOUND": "not_found", "DEADLINE_EXCEEDED": "deadline_exceeded"})


class ApiError(Exception):
    def __init__(self, **fields: object) -> None:
        vars(self).update(fields)


def caused(error: Exception, cause: Exception) -> Exception:
    error.__cause__ = cause
    return error


def declined() -> Exception:
    return ApiError(http_status=402, code="expired_card", json_body={"error": {"type": "card_error"}})


def unreported(load: bool = True, **settings: Any) -> Circuit:
    """A circuit whose items wait. Its time stands still."""
    shared = unconnected()
    shared.now = lambda: 1.0
    return circuit_of(gate_with(shared, {"failures": True, "load": load}, hold_after=0), **settings)


def items_of(circuit: Circuit) -> list[Json]:
    with (gate := circuit._gate()).shared.lock:
        return [item for _, item in gate.recorder.take(True, gate.shared.now())]


def entry_after(work: Callable[[], object], **settings: Any) -> Json:
    circuit = unreported(False, **settings)
    with suppress(Exception):
        circuit.call(work)
    [item] = items_of(circuit)
    assert item["summary"]["failures"] == 1
    [entry] = item.get("facts", [{}])
    return {"reason": item["reason"], **entry}


def facts_after(work: Callable[[], object], **settings: Any) -> str:
    entry = entry_after(work, **settings)
    return " | ".join(map(words_of, entry.get("members", [entry])))


def words_of(facts: Json) -> str:
    flags = [flag for flag in ("timeout", "network") if facts.get(flag)]
    words = [facts.get("status"), *facts.get("codes", ()), *flags, facts.get("retry_after_ms")]
    return " ".join(str(word) for word in words if word is not None)


DECLINED = "402 expired_card card_error ApiError"
AWS = {"Error": {"Code": "Throttling"}, "ResponseMetadata": {"HTTPStatusCode": 400}}
REASONS = [*9 * [{"Code": "None"}], {"Code": "ThrottlingError"}]
CANCELLED = AWS | {"Error": {"Code": "Canceled"}, "CancellationReasons": REASONS}
RPC = grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, None, None)
SHAPES = [
    (declined(), DECLINED),
    (botocore.exceptions.ClientError(AWS, "GetItem"), "400 Throttling ClientError"),
    (ApiError(code=HTTPStatus(403), errors=[{"reason": "quota"}]), "403 quota ApiError"),
    (ApiError(response=SimpleNamespace(status_code=200, data={"error": "busy"})), "200 busy ApiError"),
    (ApiError(code=Code.NOT_FOUND), "not_found NOT_FOUND"),
    (ApiError(status=429, headers={"RETRY-AFTER": "9", "Retry-After-Ms": "250"}), "429 ApiError 250"),
    (ApiError(status=403, headers=[(b"retry-after", b"1.5")], retry_after=9), "403 ApiError 1500"),
    (ApiError(status=403, headers={"Retry-After": "nan"}, retry_after=0), "403 ApiError"),
    (ApiError(retry_after=timedelta(seconds=2)), "2000"),
    (ApiError(status=400, code="a", reason="b", type="c", error="d"), "400 a b c ApiError"),
    (ApiError(status=400, code="card 4242", reason="x" * 65, type="line\n"), "400 ApiError"),
    (caused(HTTPException(502), declined()), DECLINED),
    (caused(ApiError(status=404, code="not_found"), HTTPException(503)), "503 HTTPException"),
    (caused(ApiError(status=400, code="Throttling"), HTTPException(400)), "400 Throttling HTTPException"),
    (caused(HTTPException(404), RPC), "UNAVAILABLE"),
    (caused(HTTPException(404), ConnectionRefusedError()), "404 HTTPException network"),
    (caused(ApiError(), TimeoutError()), "timeout"),
    (caused(ConnectionRefusedError(), HTTPException(404)), "404 HTTPException network"),
    (type("ConnectionLimit", (ApiError,), {})(status=429), "429 ConnectionLimit"),
    (botocore.exceptions.ClientError(CANCELLED, "Transact"), "400 ThrottlingError Canceled ClientError"),
    # These say no more than their classes, or have numbers that are no status.
    (caused(RuntimeError(), ConnectionRefusedError()), ""),
    (TimeoutError(), ""),
    (RPC, ""),
    (ApiError(status=128), ""),
    (OSError(113, "No route to host"), ""),
    (pymongo.errors.OperationFailure("failed", 404, {"code": 404}), ""),
]


@pytest.mark.parametrize(("error", "facts"), SHAPES)
def test_facts_are_found_by_shape(error: Exception, facts: str) -> None:
    assert facts_after(lambda: throw(error)) == facts


def test_a_group_has_the_facts_of_all_its_failures() -> None:
    group = ExceptionGroup("", [declined(), HTTPException(404)])
    assert facts_after(lambda: throw(group)) == f"{DECLINED} | 404 HTTPException"
    assert facts_after(lambda: throw(group), classify=lambda _: "own") == ""
    assert facts_after(lambda: throw(caused(ApiError(), group))) == f"{DECLINED} | 404 HTTPException"


def test_the_errors_of_http_libraries_have_facts(
    url: str, owner: ExitStack, recwarn: pytest.WarningsRecorder
) -> None:
    async def with_aiohttp() -> None:
        async with aiohttp.ClientSession(raise_for_status=True) as session:
            await session.get(f"{url}/429")

    def with_urllib() -> None:
        try:
            urllib.request.urlopen(f"{url}/429")
        except urllib.error.HTTPError as error:
            owner.callback(error.close)  # An error that is still open warns.
            raise

    assert facts_after(requests.get(f"{url}/429").raise_for_status) == "429 HTTPError 300000"
    assert facts_after(httpx.get(f"{url}/late-clock").raise_for_status) == "503 HTTPStatusError 300000"
    assert facts_after(with_urllib) == "429 HTTPError 300000"
    assert facts_after(lambda: asyncio.run(with_aiohttp())) == "429 ClientResponseError 300000"
    assert DeprecationWarning not in [warning.category for warning in recwarn]


def test_only_a_handler_that_replaces_an_error_passes_its_facts_on(url: str) -> None:
    def replaces() -> None:
        try:
            throw(declined())
        except ApiError:
            raise RuntimeError  # noqa: B904

    def calls_again() -> None:
        try:
            throw(declined())
        except ApiError:
            httpx.get(f"{url}/503").raise_for_status()

    assert facts_after(replaces) == DECLINED
    assert facts_after(calls_again) == "503 HTTPStatusError"
    try:
        throw(declined())
    except ApiError:
        assert facts_after(lambda: int("input")) == ""


@pytest.mark.parametrize(
    ("handler", "facts"),
    [
        ("connect()", ""),
        ("fall_back(error)", ""),
        ("give_up()", ""),
        ("try: connect()\n  except sqlite3.Error: raise RuntimeError", ""),
        ("try: connect()\n  except sqlite3.Error as second: raise RuntimeError from second", ""),
        ("raise RuntimeError from None", ""),
        ("raise ConnectionRefusedError", "404 HTTPError network"),
        ("raise sqlite3.OperationalError", " | 404 HTTPError"),
        ("raise ApiError(sqlstate='53300')", " | 404 HTTPError"),
        ("raise ApiError(status=503, response=mirror(503))", "503 ApiError | 404 HTTPError"),
        ("second = mirror(401); raise ApiError(status=401)", "401 ApiError | 404 HTTPError"),
        ("second = mirror(500); raise ApiError(status=502)", "502 ApiError | 404 HTTPError"),
        ("give_up(mirror(500).status_code)", ""),
        # These translate the 404.
        ("raise HTTPException(401, 'Invalid credentials')", "404 HTTPError"),
        ("raise HTTPException(502, error.response.text)", "404 HTTPError"),
        ("raise ApiError(status=502, response=error.response)", "404 HTTPError"),
        ("first = mirror(200); own = ApiError(status=503); raise own", "404 HTTPError"),
        ("raise ApiError(code=Code.DEADLINE_EXCEEDED)", "404 HTTPError"),
        ("give_up(error.response.status_code)", "404 HTTPError"),
        ("give_up(f'lookup: {error}')", "404 HTTPError"),
        ("raise ApiError(status=503) from error", "404 HTTPError"),
        ("raise ApiError(status=503, detail=str(error))", "404 HTTPError"),
        ("raise KeyError", "404 HTTPError"),
        ("give_up(error)", "404 HTTPError"),
        ("give_up(error.response)", "404 HTTPError"),
    ],
)
def test_a_second_failure_is_not_the_handled_404(handler: str, facts: str, url: str, tmp_path: Path) -> None:
    program = f"""
def give_up(error=None): raise RuntimeError(str(error) if type(error) is str else "")
def mirror(status): return requests.get(f"{url}/{{status}}")
def fall_back(error): connect()
def read():
 try: requests.get("{url}/404").raise_for_status()
 except requests.HTTPError as error:
  {handler}
"""
    exec(program, names := globals() | {"connect": partial(sqlite3.connect, tmp_path / "no/such.db")})
    assert facts_after(names["read"]).removeprefix("SQLITE_CANTOPEN") == facts


@pytest.mark.parametrize(
    "name", ["details", "error", "errors", "type", "data", "resp", "exceptions", "errno"]
)
def test_only_the_getters_of_the_protocol_run_and_only_once(name: str) -> None:
    calls: list[str] = []

    def get(name: str, _: object) -> str:
        calls.append(name)
        return "busy"

    async def later(_: object) -> None:
        pass

    getters = {name: property(partial(get, name)) for name in (name, "code")}
    error = type("Lazy", (Exception,), getters | {"retry_after": property(later)})()
    assert (facts_after(lambda: throw(error)), calls) == ("busy", ["code"])


def test_the_value_behind_a_getter_is_found() -> None:
    class Stored(ApiError):
        errors = property(lambda _: pytest.fail("the getter has run"))

    assert facts_after(lambda: throw(Stored(_errors=[{"reason": "quota"}]))) == "quota"


@pytest.mark.parametrize(("status", "reason"), [(200, "token_revoked"), (401, "HTTP status 401")])
def test_a_refusal_with_the_status_200_has_its_code_as_the_reason(status: int, reason: str) -> None:
    error = ApiError(response=SimpleNamespace(status_code=status, data={"error": "token_revoked"}))
    entry = entry_after(lambda: throw(error), reasons="text")
    assert (entry["class"], entry["reason"]) == (str(status), f"ApiError: {reason}")
    assert entry_after(lambda: throw(error))["reason"] == f"ApiError: HTTP status {status}, token_revoked"


def test_a_search_that_ends_at_a_limit_adds_a_member_without_facts() -> None:
    deep: Exception = HTTPException(404)
    for _ in range(20):
        deep = caused(HTTPException(404), deep)
    wide = ApiError(exceptions=[HTTPException(404) for _ in range(300)])
    assert facts_after(lambda: throw(deep)) == facts_after(lambda: throw(wide)) == "404 HTTPException | "


def test_large_groups_fit_into_a_request() -> None:
    kind: type = ApiError
    for number in range(20):
        kind = type(f"E{number:0110}", (kind,), {})
    guarded = (circuit := unreported())(throw)
    for number in range(80):
        with suppress(ApiError):
            guarded(ApiError(exceptions=[kind(code=10 * number + member) for member in range(8)]))
    items = items_of(circuit)
    assert items[0]["facts"][0]["members"][-1] == {}
    assert len(encode(items)) < 500_000


def test_no_body_is_read_and_no_getter_breaks_the_search() -> None:
    class Endless:
        def __getattr__(self, name: str) -> object:
            if "code" in name:
                raise LookupError
            return Endless()

    with open(__file__, "rb") as body:
        error = ApiError(
            response=urllib3.HTTPResponse(body, status=404, preload_content=False), error=Endless()
        )
        assert facts_after(lambda: throw(caused(error, error))) == "404 ApiError"
        assert body.tell() == 0


def test_the_options_of_the_program_win() -> None:
    assert facts_after(lambda: throw(declined()), reasons="text") == DECLINED
    assert facts_after(lambda: throw(declined()), classify=lambda _: "own") == ""
    assert facts_after(lambda: throw(declined()), classify=lambda _: None) == DECLINED


@pytest.mark.parametrize("load", [False, True])
def test_equal_facts_share_an_entry_also_on_the_fast_paths(load: bool) -> None:
    guarded = (circuit := unreported(load))(throw)
    for code, wait in [*3 * [("a", 1)], (None, 0), *2 * [("b", 0)], *2 * [("a", 2)]]:
        with suppress(ApiError):
            guarded(ApiError(code=code, retry_after=wait))
    common: Json = {"class": "ApiError", "types": ("test_facts.ApiError",)}
    common |= {"duration_ms": 0} if load else {}
    assert items_of(circuit)[0]["facts"] == [
        common | {"failures": 1},
        common | {"failures": 2, "codes": ("b",)},
        common | {"failures": 5, "codes": ("a",), "retry_after_ms": 2000},
    ]


@pytest.mark.parametrize("load", [False, True])
@pytest.mark.parametrize("calls", [1, 3])
@pytest.mark.parametrize("settings", [{}, {"classify": lambda _: "timeout"}])
def test_a_timeout_has_the_duration_of_the_last_call(load: bool, calls: int, settings: Json) -> None:
    shared = (circuit := unreported(load, **settings))._gate().shared

    @circuit
    def time_out(seconds: float) -> None:
        end = shared.now() + seconds
        shared.now = lambda: end
        raise TimeoutError

    for seconds in [0.3, 0.2, 0.1][-calls:]:
        with suppress(TimeoutError):
            time_out(seconds)
    entry = {"class": "timeout", "failures": calls, "timeout": True, "duration_ms": 100}
    assert items_of(circuit)[0].get("facts") == ([entry] if load else None)


def test_many_different_facts_are_bounded() -> None:
    guarded = (circuit := unreported())(throw)
    for number in range(1100):
        with suppress(ApiError):
            guarded(ApiError(**{name: f"{name}{number:058}" for name in ("code", "reason", "type", "error")}))
    items = items_of(circuit)
    assert [len(item["facts"]) for item in items] == 64 * [16]
    assert sum(item["summary"]["failures"] for item in items) == 1100
    assert len(encode(items)) < 500_000


@pytest.mark.parametrize(
    ("load", "headers", "options", "fails"),
    [
        (True, {"retry-after": "2"}, {}, True),
        (False, {"retry-after": "2"}, {}, False),
        (True, {}, {}, False),
        (True, {"retry-after": "2"}, {"is_failure": lambda status: status >= 500}, False),
    ],
)
def test_a_403_with_a_time_fails_an_adaptive_circuit(
    load: bool, headers: Json, options: Json, fails: bool
) -> None:
    def application(_: object, respond: Any) -> list[bytes]:
        respond("403 Forbidden", list(headers.items()))
        return [b"slow down"]

    circuit = unreported(load)
    with brama.httpx.guard(
        httpx.Client(transport=httpx.WSGITransport(application)), circuit, **options
    ) as http:
        assert http.get("http://127.0.0.1/").text == "slow down"
    [item] = items_of(circuit)
    assert (item["summary"].get("failures", 0), item.get("retry_after_ms")) == (fails, None)
    assert item.get("facts", []) == fails * [
        {"class": "403", "failures": 1, "status": 403, "retry_after_ms": 2000, "duration_ms": 0}
    ]

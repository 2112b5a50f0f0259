"""The facts and reasons of the errors of databases. tests/integrations/sdks has real servers."""

import sqlite3
from contextlib import closing

import asyncpg
import psycopg
import pymongo.errors
import pymysql
import pytest
import redis
import sqlalchemy.exc
from test_facts import ApiError, caused, entry_after, facts_after

from brama._base.wire import Json
from support import throw


def typed(name: str, *arguments: object, **fields: object) -> Exception:
    """An error of a library that the tests do not install."""
    module, _, plain = name.rpartition(".")
    error: Exception = type(plain, (Exception,), {"__module__": module})(*arguments)
    vars(error).update(fields)
    return error


def of_asyncpg(**fields: str) -> Exception:
    error: Exception = asyncpg.PostgresError.new({"C": "22023", "M": "unknown time zone"} | fields)
    return error


def of_psycopg(severity: bytes) -> Exception:
    fields = {psycopg.pq.DiagnosticField.SEVERITY_NONLOCALIZED: severity}
    error: Exception = psycopg.errors.InvalidParameterValue(info=fields)
    return error


def of_pyodbc(sqlstate: str, text: str) -> Exception:
    return typed("pyodbc.Error", sqlstate, f"[{sqlstate}] {text} (SQLExecDirectW)")


def of_postgrest(code: str) -> Exception:
    return typed("postgrest.exceptions.APIError", code=code, details=None, hint=None)


FATAL, NOT_FATAL = {"sqlstate": "22023", "fatal": True}, {"sqlstate": "22023"}
SHAPES = [
    (of_asyncpg(S="FATAL"), FATAL),
    (of_asyncpg(S="ВАЖНО", V="FATAL"), FATAL),
    (of_asyncpg(S="ERROR", V="ERROR"), NOT_FATAL),
    (sqlalchemy.exc.DataError("", (), of_psycopg(b"PANIC")), FATAL),
    (of_psycopg(b"ERROR"), NOT_FATAL),
    (type("DatabaseError", (Exception,), {})({"S": "ВАЖНО", "V": "FATAL", "C": "22023"}), FATAL),
    (ApiError(status=404, severity="FATAL"), {"status": 404}),
    (of_postgrest("23505"), {"sqlstate": "23505"}),
    (of_postgrest("PGRST116"), {}),
    (ApiError(code="23505", details="of a provider"), {}),
    (typed("pymssql.exceptions.Error", number=2627, severity=14), {"number": 2627}),
    (of_pyodbc("42000", "[FreeTDS][SQL Server]value (7) (2628)"), {"sqlstate": "42000", "number": 2628}),
    (of_pyodbc("HY000", "[ma-3.1.15][10.11.19-MariaDB]Lock wait (1205)"), {"sqlstate": "HY000"}),
    (psycopg.errors.UniqueViolation(), {"sqlstate": "23505"}),
    (asyncpg.TooManyConnectionsError("full"), {"sqlstate": "53300"}),
    (sqlalchemy.exc.OperationalError("", (), psycopg.errors.QueryCanceled()), {"sqlstate": "57014"}),
    (ApiError(pgcode="22P02"), {"sqlstate": "22P02"}),
    (type("DatabaseError", (Exception,), {})({"S": "ERROR", "C": "23505"}), {"sqlstate": "23505"}),
    (ApiError(code="23505", severity="ERROR"), {"sqlstate": "23505"}),
    (ApiError(code="23505"), {}),
    (pymysql.IntegrityError(1062, "Duplicate entry"), {"number": 1062}),
    (pymysql.OperationalError(2013, "Lost connection"), {"number": 2013, "network": True}),
    (pymongo.errors.DuplicateKeyError("duplicate", 11000), {"number": 11000}),
    (caused(ApiError(), OSError(19, "No such device")), {}),
    (caused(ApiError(status=404), psycopg.OperationalError("refused")), {"status": 404, "network": True}),
    (caused(ApiError(status=404), pymysql.OperationalError(1205, "Lock wait")), {"status": 404}),
]


@pytest.mark.parametrize(("error", "facts"), SHAPES)
def test_the_answer_of_a_database_is_found(error: Exception, facts: Json) -> None:
    entry = entry_after(lambda: throw(error))
    assert {
        name: entry[name] for name in ("status", "sqlstate", "number", "network", "fatal") if name in entry
    } == facts
    assert ("types" in entry) != ("status" in entry)


def test_the_types_begin_with_the_innermost_error() -> None:
    def insert_twice() -> None:
        with closing(sqlite3.connect(":memory:")) as database:
            try:
                database.executescript("CREATE TABLE t (id UNIQUE); INSERT INTO t VALUES (1), (1)")
            except sqlite3.Error as error:
                raise ApiError from error

    entry = entry_after(insert_twice)
    assert entry["types"] == (
        "sqlite3.IntegrityError",
        "sqlite3.DatabaseError",
        "sqlite3.Error",
        "test_facts.ApiError",
    )
    assert entry.get("number") == 2067


@pytest.mark.parametrize(("concerns", "numbers"), [([], [11000]), ([{"code": 64}], [11000, 64])])
def test_a_bulk_write_is_a_group(concerns: list[Json], numbers: list[int]) -> None:
    error = pymongo.errors.BulkWriteError(
        {"writeErrors": 500 * [{"code": 11000}], "writeConcernErrors": concerns}
    )
    entry = entry_after(lambda: throw(error))
    assert [member["number"] for member in entry.get("members", [entry])] == numbers


@pytest.mark.parametrize("module", ["elasticsearch.helpers", "opensearchpy.helpers.errors"])
@pytest.mark.parametrize(
    ("statuses", "facts"),
    [([400, 400], "400"), ([*99 * [400], 503], "400 | 503"), ([403], "403"), ([409, "N/A"], "409 | ")],
)
def test_the_items_of_a_bulk_request_are_a_group(module: str, statuses: list[object], facts: str) -> None:
    error = typed(f"{module}.BulkIndexError", errors=[{"index": {"status": each}} for each in statuses])
    assert facts_after(lambda: throw(error)) == facts
    assert facts_after(lambda: throw(caused(ApiError(status=502), error))) == facts
    assert facts_after(lambda: throw(ApiError(**vars(error)))) == ""


@pytest.mark.parametrize(
    ("text", "refusal"),
    [
        ("WRONGTYPE Operation against a key", "WRONGTYPE Operation against a key"),
        ("Command # 1 (SET key a)\nb) of pipeline caused error: OOM not allowed", "OOM not allowed"),
        (f"Command # 12 (SET key {'x' * 3000}) of pipeline caused error: OOM not allowed", "OOM not allowed"),
        ("ERR unknown command 'STORE', with args beginning with: 'key' 'a'", "ERR unknown command 'STORE'"),
        ("NOPERM no permissions to access the 'session:1' key", "NOPERM no permissions to access the key"),
    ],
    ids=lambda text: text[:12],
)
def test_only_the_refusal_of_redis_is_reported(text: str, refusal: str) -> None:
    entry = entry_after(lambda: throw(redis.ResponseError(text)), reasons="text")
    assert (entry["reason"], entry["codes"][0]) == (f"ResponseError: {refusal}", refusal.split()[0])
    copy = RuntimeError(f"not saved: {text}")
    assert "SET" not in entry_after(lambda: throw(copy), reasons="text")["reason"]
    assert (
        entry_after(lambda: throw(redis.ResponseError(text)))["reason"]
        == f"ResponseError: {entry['codes'][0]}"
    )

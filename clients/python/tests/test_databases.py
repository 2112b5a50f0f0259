"""The facts and reasons of the errors of databases. tests/sdks has a real PostgreSQL and Redis."""

import sqlite3
import sys
from contextlib import closing

import asyncpg
import psycopg
import pymongo.errors
import pymysql
import pytest
import redis
import sqlalchemy.exc
from test_facts import ApiError, caused, entry_after

from brama._base.wire import Json
from support import throw

SHAPES = [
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
        name: entry[name] for name in ("status", "sqlstate", "number", "network") if name in entry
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
    assert entry.get("number") == (2067 if sys.version_info >= (3, 11) else None)


@pytest.mark.parametrize(("concerns", "numbers"), [([], [11000]), ([{"code": 64}], [11000, 64])])
def test_a_bulk_write_is_a_group(concerns: list[Json], numbers: list[int]) -> None:
    error = pymongo.errors.BulkWriteError(
        {"writeErrors": 500 * [{"code": 11000}], "writeConcernErrors": concerns}
    )
    entry = entry_after(lambda: throw(error))
    assert [member["number"] for member in entry.get("members", [entry])] == numbers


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
    entry = entry_after(lambda: throw(redis.ResponseError(text)))
    assert (entry["reason"], entry["codes"][0]) == (f"ResponseError: {refusal}", refusal.split()[0])
    assert "SET" not in entry_after(lambda: throw(RuntimeError(f"not saved: {text}")))["reason"]

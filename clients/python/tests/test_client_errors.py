"""Also with `reasons="text"`, the reason of a database's client error has no stored value."""

import json
from pathlib import Path

import asyncpg
import bson.errors
import psycopg
import pymongo.errors
import pymysql
import pytest
import sqlalchemy.exc
from test_databases import of_asyncpg, typed
from test_facts import ApiError, caused, entry_after

from support import throw

LISTS = json.loads((Path(__file__).parents[3] / "tests/conformance/client-errors.json").read_text("utf-8"))
DRIVERS = {"mysql": "pymysql", "sqlite": "sqlite3", "mongodb": "pymongo", "sql_server": "pymssql"}
DUPLICATE = pymysql.IntegrityError(1062, "Duplicate entry 'ann'")
DOCUMENT = {"op": {"name": "ann"}}


def reason_after(error: Exception, **settings: object) -> object:
    return entry_after(lambda: throw(error), reasons="text", **settings)["reason"]


@pytest.mark.parametrize(("database", "driver"), DRIVERS.items())
def test_a_listed_number_replaces_the_text(database: str, driver: str) -> None:
    for number in {number for name in DRIVERS for number in LISTS[name]}:
        text = f"error {number}" if number in LISTS[database] else "ann"
        # The low byte of a number of SQLite is its primary code.
        if database != "sqlite" or number < 256:
            error = typed(f"{driver}.Error", "ann", number=number, sqlstate="42000")
            assert reason_after(error) == f"Error: {text}"


def test_a_listed_sqlstate_replaces_the_text() -> None:
    for sqlstate in (listed.ljust(5, "1") for listed in LISTS["sqlstates"]):
        assert reason_after(typed("db.Error", "ann", sqlstate=sqlstate)) == f"Error: SQLSTATE {sqlstate}"
    for sqlstate in (*LISTS["other_sqlstates"], "53300", "40003"):
        assert reason_after(typed("db.Error", "text", sqlstate=sqlstate)) == "Error: text"


@pytest.mark.parametrize("settings", [{}, {"classify": lambda _: "own"}])
@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (DUPLICATE, "IntegrityError: error 1062"),
        (sqlalchemy.exc.IntegrityError("", (), DUPLICATE), "IntegrityError: error 1062"),
        (caused(RuntimeError(repr(DUPLICATE)), DUPLICATE), "RuntimeError: error 1062"),
        (typed("jobs.Group", "ann", exceptions=[OSError(), DUPLICATE]), "Group: error 1062"),
        (typed("sqlite3.Error", "ann", sqlite_errorcode=2067), "Error: error 2067"),
        (asyncpg.DataError("invalid input for query argument $1: 'ann'"), "DataError"),
        (bson.errors.InvalidId("'ann' is not a valid ObjectId"), "InvalidId"),
        (
            pymongo.errors.BulkWriteError({"writeErrors": [DOCUMENT | {"code": 11000}]}),
            "BulkWriteError: error 11000",
        ),
        # These keep their texts, but no document.
        (pymysql.OperationalError(1040, "Too many"), "OperationalError: (1040, 'Too many')"),
        (psycopg.errors.SequenceGeneratorLimitExceeded("full"), "SequenceGeneratorLimitExceeded: full"),
        (of_asyncpg(V="FATAL"), "InvalidParameterValueError: unknown time zone"),
        (ApiError(code=11000), "ApiError"),
        (pymongo.errors.WriteError("out of disk", 14031, DOCUMENT), "WriteError: out of disk"),
        (
            RuntimeError(f"Bulk write error: ({ {'writeErrors': [DOCUMENT]} })"),
            "RuntimeError: Bulk write error",
        ),
        (
            typed("opensearchpy.helpers.errors.BulkIndexError", "1 document(s) failed to index.", [DOCUMENT]),
            "BulkIndexError: 1 document(s) failed to index.",
        ),
    ],
)
def test_only_real_failures_keep_their_texts(
    error: Exception, reason: str, settings: dict[str, object]
) -> None:
    assert reason_after(error, **settings) == reason


@pytest.mark.parametrize(("text", "reason"), [("not saved: {}", "error 1062"), ("no queue", "no queue")])
def test_a_copy_of_a_handled_text_is_replaced(text: str, reason: str) -> None:
    def save() -> None:
        try:
            throw(pymysql.IntegrityError(*DUPLICATE.args))
        except pymysql.Error as error:
            raise RuntimeError(text.format(error)) from None

    assert entry_after(save, reasons="text")["reason"] == f"RuntimeError: {reason}"


def test_the_program_can_choose_the_text() -> None:
    assert reason_after(DUPLICATE, reason=lambda error: error.args[1]) == "Duplicate entry 'ann'"

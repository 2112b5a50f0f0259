"""Finds the server's error code in the exceptions of common database drivers."""

import re

from .failure import package_of, traits_of
from .fields import NUMBERS, SEVERITIES, SQLSTATES, Fields, stored_in
from .reason import without_redis_command

_SQLSTATE = re.compile("[0-9A-Z]{5}")
_REDIS_CODE = re.compile("[A-Z]{3,}(?= |$)")
_REDIS_ERRORS = frozenset({"RedisError", "ValkeyError"})
_SQL_ERRORS = frozenset({"DatabaseError", "MySQLError"})
_DRIVER_ERRORS = _REDIS_ERRORS | _SQL_ERRORS
_PSYCOPG_ERRORS = frozenset({"psycopg.Error", "psycopg2.Error"})
_BULK_INDEX_ERRORS = frozenset(
    {"elasticsearch.helpers.BulkIndexError", "elasticsearch.helpers.errors.BulkIndexError"}
    | {"opensearchpy.helpers.errors.BulkIndexError"}
)
# pyodbc writes the server's number between the message and the name of the function of ODBC.
_ODBC_NUMBER = re.compile(r"(?s)\[\w{5}\] (?:\[[^]]*\])*\[SQL Server\].* \((\d{1,10})\) \(SQL\w+\)")
_LOST_MYSQL_CONNECTION = (2002, 2003, 2005, 2006, 2013, 2055)


def has_facts_in_arguments(kind: type) -> bool:
    traits = traits_of(kind)
    return not _DRIVER_ERRORS.isdisjoint(traits.names) or "pyodbc.Error" in traits.qualified


def sqlstate_of(error: BaseException, fields: Fields) -> str:
    # The `details` and the `hint` of PostgREST can be None.
    is_of_postgres = "severity" in fields or stored_in(error).keys() >= {"details", "hint"}
    found = [*map(fields.get, SQLSTATES), is_of_postgres and fields.get("code")]
    first = next(iter(error.args), None)
    if type(first) is dict and "S" in first:  # pg8000 has the fields of PostgreSQL's message.
        found.append(first.get("C"))
    elif package_of(type(error)) == "pyodbc":
        found.append(first)
    return next(
        (match[0] for text in found if isinstance(text, str) and (match := _SQLSTATE.fullmatch(text))), ""
    )


def is_fatal(error: BaseException, fields: Fields) -> bool:
    """Whether PostgreSQL has ended the session with this error, which has a SQLSTATE."""
    found = [*map(fields.get, SEVERITIES)]
    if type(first := next(iter(error.args), None)) is dict:  # pg8000
        found += [first.get("V"), first.get("S")]
    elif not _PSYCOPG_ERRORS.isdisjoint(traits_of(type(error)).qualified):
        diagnosis = getattr(error, "diag", None)
        found += [getattr(diagnosis, name, None) for name in ("severity_nonlocalized", "severity")]
    return next((severity for severity in found if type(severity) is str), "") in ("FATAL", "PANIC")


def number_of(error: BaseException, fields: Fields) -> int:
    """The driver's own number of the error, or 0."""
    found = [*map(fields.get, NUMBERS)]
    if not _SQL_ERRORS.isdisjoint(traits_of(type(error)).names):
        found += [fields.get("errno"), *error.args[:1]]
    if package_of(type(error)) == "pyodbc":
        found += [int(match[1]) for text in error.args[1:2] if (match := _ODBC_NUMBER.match(str(text)))]
    return next(filter(None, map(_valid_number, found)), 0)


def bulk_numbers(fields: Fields) -> list[int]:
    """The different numbers of the errors in a bulk write of MongoDB. 0 is an error without one."""
    if type(details := fields.get("details")) is not dict or "writeErrors" not in details:
        return []
    errors = [*details["writeErrors"], *details.get("writeConcernErrors", ())]
    numbers = dict.fromkeys(_valid_number(error.get("code")) for error in errors)
    return [*numbers, 0] if details.get("error") else [*numbers]


def bulk_statuses(error: BaseException, fields: Fields) -> list[int]:
    """The different statuses of the failed items of `helpers.bulk`. 0 is an item without one."""
    if _BULK_INDEX_ERRORS.isdisjoint(traits_of(type(error)).qualified):
        return []
    statuses = (result.get("status") for item in fields.get("errors", ()) for result in item.values())
    return [*dict.fromkeys(status if status in range(100, 600) else 0 for status in statuses)]


def redis_code(error: BaseException, fields: Fields) -> str:
    """The first word of a refusal by Redis. redis-py moves some of these out of the text."""
    if not _REDIS_ERRORS.isdisjoint(traits_of(type(error)).names):
        for text in (fields.get("status_code"), *error.args[:1]):
            if isinstance(text, str) and (match := _REDIS_CODE.match(without_redis_command(text))):
                return match[0]
    return ""


def cancellation_codes(response: Fields) -> list[object]:
    """Why DynamoDB has cancelled a transaction."""
    if type(reasons := response.get("CancellationReasons")) is not list:
        return []
    return [code for reason in reasons if type(reason) is dict and (code := reason.get("Code")) != "None"]


def has_no_connection(error: BaseException, fields: Fields) -> bool:
    """Whether an error without a SQLSTATE means no connection. C drivers wrap no socket error."""
    traits = traits_of(type(error))
    if "MySQLError" in traits.names:
        return number_of(error, fields) in _LOST_MYSQL_CONNECTION
    return traits.qualified[:1] in (("psycopg.OperationalError",), ("psycopg2.OperationalError",))


def _valid_number(value: object) -> int:
    return int(value) if isinstance(value, int) and 0 < value < 2**31 else 0

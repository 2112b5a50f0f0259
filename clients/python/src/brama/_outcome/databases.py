"""The shapes in which the drivers of databases state a server's answer."""

import re

from .failure import package_of, traits_of
from .fields import NUMBERS, SQLSTATES, Fields
from .reason import without_redis_command

_SQLSTATE = re.compile("[0-9A-Z]{5}")
_REDIS_CODE = re.compile("[A-Z]{3,}(?= |$)")
_REDIS_ERRORS = frozenset({"RedisError", "ValkeyError"})
_SQL_ERRORS = frozenset({"DatabaseError", "MySQLError"})
# An error with one of these bases can have facts in its arguments.
DRIVER_ERRORS = _REDIS_ERRORS | _SQL_ERRORS
_LOST_MYSQL_CONNECTION = (2002, 2003, 2005, 2006, 2013, 2055)


def sqlstate_of(error: BaseException, fields: Fields) -> str:
    found = [*map(fields.get, SQLSTATES), "severity" in fields and fields.get("code")]
    first = next(iter(error.args), None)
    if type(first) is dict and "S" in first:  # pg8000 has the fields of PostgreSQL's message.
        found.append(first.get("C"))
    elif package_of(type(error)) == "pyodbc":
        found.append(first)
    return next(
        (match[0] for text in found if isinstance(text, str) and (match := _SQLSTATE.fullmatch(text))), ""
    )


def number_of(error: BaseException, fields: Fields) -> int:
    """The driver's own number of the error, or 0."""
    found = [*map(fields.get, NUMBERS)]
    if not _SQL_ERRORS.isdisjoint(traits_of(type(error)).names):
        found += [fields.get("errno"), *error.args[:1]]
    return next(filter(None, map(_valid_number, found)), 0)


def bulk_numbers(fields: Fields) -> list[int]:
    """The different numbers of the errors in a bulk write of MongoDB. 0 is an error without one."""
    if type(details := fields.get("details")) is not dict or "writeErrors" not in details:
        return []
    errors = [*details["writeErrors"], *details.get("writeConcernErrors", ())]
    numbers = dict.fromkeys(_valid_number(error.get("code")) for error in errors)
    return [*numbers, 0] if details.get("error") else [*numbers]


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

"""Recognizes client errors, such as a 404 or a duplicate key, without asking the cluster.

The offline breaker must not count them, and a reason must not repeat their texts, which can quote
stored values ("Reasons" in docs/internals/protocol.md). Online, the cluster classifies failures.
"""

from . import client_error_tables as tables
from .verdict import Facts

_STATUSES = frozenset(range(400, 500)) - {408, 429}
_REVOKED_KEYS = frozenset(tables.REVOKED_KEYS)
_RPC_CODES = frozenset(tables.GRPC_CODES)
# These say nothing, so the type of the error decides.
_VAGUE_SQLSTATES = ("", "00000", "01000", "22000", "70100", "HY000", "S1000")
# The numbers by the package of the driver.
_NUMBERS = {
    **dict.fromkeys(("MySQLdb", "asyncmy", "mariadb", "mysql", "pymysql"), frozenset(tables.MYSQL)),
    **dict.fromkeys(("pymssql", "pyodbc"), frozenset(tables.SQL_SERVER)),
    "sqlite3": frozenset(code + 256 * extension for code in tables.SQLITE for extension in range(32)),
    "pymongo": frozenset(tables.MONGODB),
}
# The types of docs/reference/errors.md whose texts can have a value or a key.
_QUOTING_TYPES = {
    *(
        f"{module}.{name}"
        for module in ("django.db.utils", "peewee", "psycopg", "psycopg2", "sqlalchemy.exc")
        for name in ("DataError", "IntegrityError")
    ),
    *("asyncpg.exceptions.DataError", "asyncpg.exceptions._base.DataError"),
    *("bson.errors.InvalidDocument", "bson.errors.InvalidId"),
    *("gridfs.errors.NoFile", "pymongo.errors.DuplicateKeyError"),
    *(f"mongoengine.errors.{name}" for name in ("DoesNotExist", "NotUniqueError", "ValidationError")),
    *("tortoise.exceptions.IntegrityError", "tortoise.exceptions.ValidationError"),
    *("tortoise.exceptions.ObjectDoesNotExistError", "peewee.DoesNotExist", "pony.orm.core.ObjectNotFound"),
    *("pylibmc.CacheMiss", "pylibmc.NotFound", "pymemcache.exceptions.MemcacheIllegalInputError"),
    "django.core.exceptions.ValidationError",
}


def is_client_error(facts: Facts) -> bool:
    """Whether the dependency has answered, and has refused only this request."""
    if facts.members:
        return all(map(is_client_error, facts.members))
    if facts.timeout or facts.network or facts.retry_after_ms is not None:
        return False
    if facts.status:
        codes = (code.replace("_", "").lower() for code in facts.codes)
        return facts.status in _STATUSES and _REVOKED_KEYS.isdisjoint(codes)
    return not _RPC_CODES.isdisjoint(facts.codes) or refusal_in(facts) is not None


def refusal_in(facts: Facts) -> str | None:
    """What replaces the text of a client error. It can be empty. None for other failures."""
    if facts.members:
        return next((found for member in facts.members if (found := refusal_in(member)) is not None), None)
    if facts.fatal:
        return None
    packages = (name.partition(".")[0] for name in facts.types)
    numbers = next(filter(None, map(_NUMBERS.get, packages)), None) if facts.number else None
    if numbers and facts.number in numbers:
        return f"error {facts.number}"
    if facts.sqlstate not in _VAGUE_SQLSTATES:
        is_listed = (
            facts.sqlstate.startswith(tables.SQLSTATES) and facts.sqlstate not in tables.OTHER_SQLSTATES
        )
        return f"SQLSTATE {facts.sqlstate}" if is_listed else None
    return None if numbers or facts.network or _QUOTING_TYPES.isdisjoint(facts.types) else ""

"""Knows wrong requests, for the offline breaker, and because their texts can quote stored values.

See "Reasons" in docs/internals/protocol.md. The numbers, SQLSTATEs and codes are a copy of
tests/conformance/wrong-requests.json. Online, the cluster decides what a failure means.
"""

from .verdict import Facts

_STATUSES = frozenset(range(400, 500)) - {408, 429}
# The codes with which providers refuse the key of a service, without case and underscores.
_REVOKED_KEYS = frozenset(
    {
        *("accessdeniedexception", "apikeyexpired", "apikeyinvalid", "authenticationerror", "expiredtoken"),
        *("expiredtokenexception", "invalidapikey", "invalidclient", "invalidsignatureexception"),
        *("invalidtoken", "keyinvalid", "unrecognizedclientexception"),
    }
)
_RPC_CODES = frozenset(
    {"ABORTED", "ALREADY_EXISTS", "FAILED_PRECONDITION", "INVALID_ARGUMENT", "NOT_FOUND", "OUT_OF_RANGE"}
)
_SQLSTATES = ("02000", "P0002", "23", "40002", "44000", "22", "40001", "40P01")
_OTHER_SQLSTATES = ("22000", "2200H")
# These say nothing, so the type of the error decides.
_VAGUE_SQLSTATES = ("", "00000", "01000", "22000", "70100", "HY000", "S1000")
_MYSQL = {
    *(1329, 1022, 1048, 1062, 1169, 1216, 1217, 1364, 1369, 1451, 1452, 1557, 1586, 1761, 1762, 1859, 3819),
    *(4025, 1139, 1263, 1264, 1265, 1267, 1292, 1365, 1366, 1367, 1406, 1411, 1416, 1441, 1690, 3140, 1213),
    3572,
}
_SQLITE = {primary + 256 * extension for primary in (19, 18, 20) for extension in range(32)}
_MONGODB = {121, 11000, 11001, 12582, 2, 14, 28, 40, 52, 53, 66, 241, 10334, 16755, 51091, 112}
_SQL_SERVER = {
    *(515, 547, 2601, 2627, 220, 232, 241, 242, 245, 248, 2628, 8114, 8115, 8134, 8152, 8169, 1205, 3960),
}
# The numbers by the package of the driver.
_NUMBERS = {
    **dict.fromkeys(("MySQLdb", "asyncmy", "mariadb", "mysql", "pymysql"), _MYSQL),
    **dict.fromkeys(("pymssql", "pyodbc"), _SQL_SERVER),
    "sqlite3": _SQLITE,
    "pymongo": _MONGODB,
}
# The types of docs/reference/meanings.md whose texts can have a value or a key.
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


def is_wrong_request(facts: Facts) -> bool:
    """Whether the dependency has answered, and has refused only this request."""
    if facts.members:
        return all(map(is_wrong_request, facts.members))
    if facts.timeout or facts.network or facts.retry_after_ms is not None:
        return False
    if facts.status:
        codes = (code.replace("_", "").lower() for code in facts.codes)
        return facts.status in _STATUSES and _REVOKED_KEYS.isdisjoint(codes)
    return not _RPC_CODES.isdisjoint(facts.codes) or refusal_in(facts) is not None


def refusal_in(facts: Facts) -> str | None:
    """What replaces the text of a wrong request. It can be empty. None for other failures."""
    if facts.members:
        return next((found for member in facts.members if (found := refusal_in(member)) is not None), None)
    if facts.fatal:
        return None
    packages = (name.partition(".")[0] for name in facts.types)
    numbers = next(filter(None, map(_NUMBERS.get, packages)), None) if facts.number else None
    if numbers and facts.number in numbers:
        return f"error {facts.number}"
    if facts.sqlstate not in _VAGUE_SQLSTATES:
        is_listed = facts.sqlstate.startswith(_SQLSTATES) and facts.sqlstate not in _OTHER_SQLSTATES
        return f"SQLSTATE {facts.sqlstate}" if is_listed else None
    return None if numbers or facts.network or _QUOTING_TYPES.isdisjoint(facts.types) else ""

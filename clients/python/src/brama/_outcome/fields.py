"""Reads the fields of an error, and of the objects in it, without changing them.

A getter is foreign code, and can consume a body. So most fields count only if they are stored.
"""

from collections.abc import Mapping
from contextlib import suppress
from types import CoroutineType, MemberDescriptorType
from typing import Any, NamedTuple

from .failure import package_of
from .type_cache import cached_by_type

Fields = dict[str, Any]

# The names that libraries give to their fields.
CAUSES = ("reason", "cause", "inner_exception", "orig", "original_error", "original_exception")
RESPONSES = ("response", "resp", "http_response", "raw_response", "meta", "ResponseMetadata")
DETAILS = ("error", "Error", "errors", "error_details", "details")
BODIES = ("body", "json_body", "data")
STATUSES = ("status_code", "http_status", "http_status_code", "http_code", "HTTPStatusCode")
HEADERS = ("headers", "http_headers", "response_headers", "HTTPHeaders")
RPC_CODES = ("code", "status", "grpc_status_code")
SQLSTATES = ("sqlstate", "pgcode", "sql_state")
# The name that is never translated comes first.
SEVERITIES = ("severity_en", "severity")
NUMBERS = ("sqlite_errorcode", "number", "code")
SECONDS_OF = {"retry_after_ms": 0.001, "retry_after": 1, "retry_after_seconds": 1}
_OWN_CODES = ("code", "Code", "error_code", "errorCode", "sqlite_errorname")
# The most specific names come first.
CODES = (*_OWN_CODES, "reason", "type", "error_type", "error", "status")

# The getters that run on any type. The class of a failure needs `response` anyway.
_GETTERS = frozenset({"response"}).union(
    CAUSES, STATUSES, HEADERS, RPC_CODES, SQLSTATES, SECONDS_OF, _OWN_CODES
)
NAMES = _GETTERS.union(
    RESPONSES, DETAILS, BODIES, NUMBERS, CODES, SEVERITIES, ("exceptions", "errno", "CancellationReasons")
)
# These libraries compute further fields from a body that they have already read.
_LIBRARIES = ("elasticsearch", "google", "opensearchpy", "pydantic", "pymssql", "stripe")


class _Access(NamedTuple):
    """How to read the fields that are not in the `__dict__` of an object."""

    attributes: frozenset[str]
    # The private attributes behind getters that must not run, with their public names.
    private: dict[str, str]


_STORED = (MemberDescriptorType, type(vars(_Access)["private"]))


def fields_of(owner: Any) -> Fields:
    """The fields with one of `NAMES` that are not None. Each getter runs at most once."""
    kind = type(owner)
    fields = _known(owner) if issubclass(kind, dict) else {}
    if kind is dict:
        return fields
    access, stored = _access_to(kind), stored_in(owner)
    fields |= {name: stored[key] for key, name in access.private.items() if stored.get(key) is not None}
    fields |= _known(stored)
    is_mapping = issubclass(kind, Mapping)
    for name in access.attributes.difference(fields):
        try:
            value = getattr(owner, name, None)
            value = owner.get(name) if value is None and is_mapping else value
            if type(value) is CoroutineType:
                value.close()  # Python warns of a coroutine that nobody awaits.
            elif value is not None:
                fields[name] = value
        except Exception:
            continue
    return fields


def stored_in(owner: object) -> Fields:
    """The `__dict__` of an object, if it has one."""
    with suppress(Exception):
        stored: Fields = object.__getattribute__(owner, "__dict__")
        return stored
    return {}


def _is_getter(attribute: object) -> bool:
    return hasattr(type(attribute), "__get__") and not isinstance(attribute, _STORED)


def _known(values: Fields) -> Fields:
    return {
        name: value for name in dict.keys(values) & NAMES if (value := dict.get(values, name)) is not None
    }


@cached_by_type
def _access_to(kind: type) -> _Access:
    definers = {name: base for base in reversed(kind.__mro__) for name in vars(base)}
    attributes, private = set[str](), dict[str, str]()
    for name in NAMES:
        definer = definers.get(name) or definers.get("__getattr__", object)
        attribute = vars(definer).get(name)
        is_allowed = name in _GETTERS or (package_of(definer) in _LIBRARIES and name not in BODIES)
        if (is_allowed and not _is_deprecated(attribute)) or (name in definers and not _is_getter(attribute)):
            attributes.add(name)
        elif name in definers:
            private |= dict.fromkeys((f"_{name}", f"_{definer.__name__.lstrip('_')}__{name}"), name)
    return _Access(frozenset(attributes), private)


def _is_deprecated(attribute: object) -> bool:
    """Whether a getter warns, as `code` of aiohttp does. The program must get no such warning."""
    code = getattr(attribute.fget, "__code__", None) if type(attribute) is property else None
    return code is not None and "warn" in code.co_names

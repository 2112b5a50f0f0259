"""A shortcut for plain errors, which have only a type and a text. Most errors are plain.

It gives the same result as the general search for causes and facts, at a fraction of its cost.
"""

from typing import NamedTuple

from .client_errors import refusal_in
from .databases import has_facts_in_arguments
from .failure import INVALID_HEADER, TIMEOUT, can_be_the_callers, traits_of
from .fields import NAMES
from .reason import READ_CHARACTERS, class_name
from .summary import summary_later
from .type_cache import cached_by_type
from .verdict import TIMED_OUT, Facts, Failure

# An error with one of these attributes can wrap another one, or have a response.
_WRAPPING = frozenset({"reason", "response", "status", "status_code", "http_status", "body"})
# An error with one of these can have facts of its own. Each `OSError` has an `errno`.
_TELLING = NAMES - {"errno"}


class _Type(NamedTuple):
    error_class: str
    # None if only a search can tell the facts and the text.
    facts: Facts | None


def plain_failure(error: BaseException) -> Failure | None:
    """The failure of an error that wraps no other. If it has no `summary`, it lacks its facts."""
    kind, fields, arguments = type(error), error.__dict__, error.args
    if not (plain := _plain_type(kind)) or error.__cause__ is not None:
        return None
    if fields and not _WRAPPING.isdisjoint(fields):
        return None
    for argument in arguments[:2]:
        if isinstance(argument, BaseException):
            return None
    # The text is copied now, because the program can change the error, and it keeps frames alive.
    text, (error_class, facts) = str(error), plain
    if kind is ValueError and INVALID_HEADER.match(text):
        return None
    name, text = kind.__name__, text.lstrip()[:READ_CHARACTERS]
    types = (name,) if error_class is TIMEOUT else ()
    failure = Failure(f"{name}: {text}".removesuffix(": "), error_class, None, types)
    if facts and error.__context__ is None and (not fields or _TELLING.isdisjoint(fields)):
        failure.facts, failure.summary = facts, summary_later(error)
    return failure


@cached_by_type
def _plain_type(kind: type) -> _Type | None:
    traits, attributes = traits_of(kind), {name for base in kind.__mro__ for name in vars(base)}
    if (
        not issubclass(kind, Exception)
        or can_be_the_callers(kind)
        or not traits.names.isdisjoint(("BaseExceptionGroup", "RpcError", "NewConnectionError"))
        or not attributes.isdisjoint(_WRAPPING | {"__getattr__"})
    ):
        return None
    error_class = TIMEOUT if traits.is_timeout else class_name(kind.__name__)
    has_facts = has_facts_in_arguments(kind) or not _TELLING.isdisjoint(attributes)
    if has_facts or refusal_in(traits.facts) is not None:
        return _Type(error_class, None)
    return _Type(error_class, TIMED_OUT if error_class == TIMEOUT else traits.facts)

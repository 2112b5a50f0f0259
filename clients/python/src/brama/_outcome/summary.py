"""Describes an error without its text: "Reasons" in docs/internals/protocol.md."""

import errno
import os
import re
import socket
from collections.abc import Callable, Sequence
from functools import partial

from .failure import NETWORK_ERRNOS, is_interruption, traits_of
from .reason import READ_CHARACTERS
from .verdict import NO_FACTS, Facts

# This reads the stored number, also if a subclass has a getter.
_stored_errno = vars(OSError)["errno"].__get__
_LOOKUP_ERRORS = {number: name for name, number in vars(socket).items() if name.startswith("EAI_")}
# These are of the type `OSError`, but have numbers of their own.
_OWN_NUMBERS = frozenset({"SSLError", "herror"})
# libpq, PyMongo and asyncio can have the errno only in their texts, in one of these forms.
_QUOTED_ERRNOS = {
    text: errno.errorcode[number]
    for number in NETWORK_ERRNOS
    for text in (f"[Errno {number}]", os.strerror(number))
}
_QUOTED_ERRNO = re.compile("|".join(map(re.escape, _QUOTED_ERRNOS)))


def summary_of(error: BaseException, chain: Sequence[BaseException], facts: Facts = NO_FACTS) -> str:
    """`chain` has the error and its causes, the innermost first. `facts` are that chain's."""
    name = type(error).__name__
    parts = [] if facts is NO_FACTS else _answer_in(facts.members[0] if facts.members else facts, name)
    # The body of an answer can quote the errno of another machine.
    texts = () if parts else (text for cause in chain for text in cause.args[:1])
    if code := _errno_of(chain) or next(filter(None, map(_quoted_errno, texts)), ""):
        parts.append(code)
    if parts:
        return f"{name}: {', '.join(parts)}"
    for cause in chain:
        if type(cause) is not Exception and not is_interruption(cause):
            innermost = type(cause).__name__
            return name if innermost == name else f"{name}: caused by {innermost}"
    return name


def summary_later(error: BaseException) -> Callable[[], str]:
    """`summary_of` for an error without causes and facts. The result does not keep the error."""
    number = _stored_errno(error) if isinstance(error, OSError) else None
    text = error.args[0] if error.args else None
    return partial(_plain_summary, type(error), number, text[:READ_CHARACTERS] if type(text) is str else None)


def _plain_summary(kind: type, number: object, text: str | None) -> str:
    code = (type(number) is int and _errno_name(kind, number)) or _quoted_errno(text)
    return f"{kind.__name__}: {code}" if code else kind.__name__


def _answer_in(facts: Facts, name: str) -> list[str]:
    labelled = (("HTTP status", facts.status), ("SQLSTATE", facts.sqlstate), ("error", facts.number))
    # redis-py gives each error of a connection this code, which would hide its cause.
    codes = [code for code in facts.codes if code not in (name, "network")]
    return [f"{label} {value}" for label, value in labelled if value] + codes[:1]


def _errno_of(chain: Sequence[BaseException]) -> str:
    """Only the innermost number counts, because wrappers copy it without its type."""
    for error in chain:
        if isinstance(error, OSError) and type(number := _stored_errno(error)) is int:
            return _errno_name(type(error), number)
    return ""


def _errno_name(kind: type, number: int) -> str:
    if issubclass(kind, socket.gaierror):
        return _LOOKUP_ERRORS.get(number, "")
    return errno.errorcode.get(number, "") if _OWN_NUMBERS.isdisjoint(traits_of(kind).names) else ""


def _quoted_errno(text: object) -> str:
    found = type(text) is str and _QUOTED_ERRNO.search(text, 0, READ_CHARACTERS)
    return _QUOTED_ERRNOS[found[0]] if found else ""

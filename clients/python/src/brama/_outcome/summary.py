"""Describes an error without its text: "Reasons" in docs/internals/protocol.md."""

import errno
import os
import re
import socket
from collections.abc import Sequence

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
    if number := _errno_of(chain) or (not parts and _quoted_errno(chain)):
        parts.append(number)
    if parts:
        return f"{name}: {', '.join(parts)}"
    for cause in chain:
        if type(cause) is not Exception and not is_interruption(cause):
            innermost = type(cause).__name__
            return name if innermost == name else f"{name}: caused by {innermost}"
    return name


def _answer_in(facts: Facts, name: str) -> list[str]:
    labelled = (("HTTP status", facts.status), ("SQLSTATE", facts.sqlstate), ("error", facts.number))
    # redis-py gives each error of a connection this code, which would hide its cause.
    codes = [code for code in facts.codes if code not in (name, "network")]
    return [f"{label} {value}" for label, value in labelled if value] + codes[:1]


def _errno_of(chain: Sequence[BaseException]) -> str:
    """Only the innermost number counts, because wrappers copy it without its type."""
    for error in chain:
        if isinstance(error, OSError) and type(number := _stored_errno(error)) is int:
            if isinstance(error, socket.gaierror):
                return _LOOKUP_ERRORS.get(number, "")
            is_errno = _OWN_NUMBERS.isdisjoint(traits_of(type(error)).names)
            return errno.errorcode.get(number, "") if is_errno else ""
    return ""


def _quoted_errno(chain: Sequence[BaseException]) -> str:
    for error in chain:
        for text in error.args[:1]:
            if type(text) is str and (found := _QUOTED_ERRNO.search(text, 0, READ_CHARACTERS)):
                return _QUOTED_ERRNOS[found[0]]
    return ""

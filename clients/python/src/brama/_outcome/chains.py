"""Finds the causes of an error, and the members of a group."""

from collections.abc import Iterable, Iterator
from opcode import opmap
from typing import Any

from .._errors import Rejected
from .failure import is_failure_status, is_interruption, traits_of
from .fields import CAUSES, stored_in
from .reading import Reading, values_of

# An error and its causes, the innermost first. An empty chain stands for what was not searched.
Chain = list[Reading]
_MAX_CHAIN, _MAX_MEMBERS = 16, 256
_RAISE = bytes([opmap["RAISE_VARARGS"]])


def chains_of(error: BaseException) -> Iterator[Chain]:
    """The chain of an error, or one chain for each member of a group in it."""
    branches: list[tuple[Chain, list[BaseException]]] = [([], [error])]
    for _ in range(_MAX_MEMBERS):
        chain, unread = branches.pop()
        members: list[BaseException] = []
        while unread and not members and len(chain) < _MAX_CHAIN:
            cause = unread.pop(0)
            if any(cause is known.error for known in chain):
                continue
            reading = Reading(cause)
            if chain and _can_be_a_second_failure(chain[0], reading):
                yield chain
            chain, members = [reading, *chain], _members(reading)
            if not members:
                unread += reversed(_causes(reading) or _translated(reading, is_outermost=cause is error))
        if members:
            branches += [(chain, [*unread, member]) for member in reversed(members[:_MAX_MEMBERS])]
        else:
            yield from (chain, []) if unread else (chain,)
        if not branches:
            return
    yield []


def _members(reading: Reading) -> list[BaseException]:
    if not isinstance(held := reading.fields.get("exceptions"), list | tuple):
        return []
    errors = (member for member in held if isinstance(member, BaseException))
    return [error for error in errors if not (is_interruption(error) or isinstance(error, Rejected))]


def _causes(reading: Reading) -> list[BaseException]:
    held = (reading.error.__cause__, *reading.error.args[:2], *values_of(reading.fields, CAUSES))
    return [cause for cause in held if isinstance(cause, BaseException)]


def _translated(reading: Reading, is_outermost: bool) -> list[BaseException]:
    """The error that a handler has replaced by this one, without `from`.

    The context of an error can also be an earlier failure, whose handler makes the guarded call or
    a second request. So the handler must be inside the call, and the error must come from its own
    `raise`. An error without an answer can also come from a function of the handler's module that
    has got the handled error, its response or its status, or that quotes its message.
    """
    error, context, origin = reading.error, reading.error.__context__, reading.error.__traceback__
    if context is None or error.__suppress_context__ or not (context.__traceback__ and origin):
        return []
    handler, frames = context.__traceback__.tb_frame, [origin.tb_frame]
    while origin.tb_next:
        origin = origin.tb_next
        frames.append(origin.tb_frame)
    raiser, at = origin.tb_frame, origin.tb_lasti
    # A driver in C has no frame, so the traceback of its error ends at the call in the handler.
    if handler not in frames[is_outermost:] or raiser.f_code.co_code[at : at + 1] != _RAISE:
        return []
    if raiser is handler:
        return [context]
    if reading.answer or raiser.f_globals is not handler.f_globals:
        return []
    response, status = stored_in(context).get("response"), Reading(context).status
    values = [value for value in raiser.f_locals.values() if value is not None]
    has_got_it = any(value is context or value is response for value in values)
    has_got_status = status and status in _integers(values)
    return [context] if has_got_it or has_got_status or _quotes(error, context) else []


def _can_be_a_second_failure(outer: Reading, handled: Reading) -> bool:
    """Whether the error of a handler states something else than the answer that it has handled.

    With evidence of another request, and unless it quotes that answer, both count as a group.
    """
    return bool(
        outer.error.__context__ is handled.error
        and handled.answer not in ("", outer.answer)
        and not is_failure_status(handled.status)
        and not _causes(outer)
        and not _quotes(outer.error, handled.error)
        and _shows_a_second_request(outer, handled)
    )


def _shows_a_second_request(outer: Reading, handled: Reading) -> bool:
    """A program chooses a status by itself. So the error or its handler must hold a response."""
    if not outer.status:
        names = traits_of(type(outer.error)).names
        return bool(outer.sqlstate) or not names.isdisjoint(("OperationalError", "RpcError"))
    held = [part.owner for part in outer.responses[1:]]
    if handler := handled.error.__traceback__:
        held += handler.tb_frame.f_locals.values()
    stored = (stored_in(value) for value in held if not issubclass(type(value), BaseException))
    statuses = _integers(fields.get(name) for fields in stored for name in ("status_code", "status"))
    return any(status == outer.status or (is_failure_status(status) and status < 600) for status in statuses)


def _integers(values: Iterable[Any]) -> list[int]:
    """`isinstance` would evaluate a lazy object."""
    return [value for value in values if issubclass(type(value), int)]


def _quotes(outer: BaseException, handled: BaseException) -> bool:
    message = next(iter(handled.args), None)
    texts = (value for value in (*outer.args, *stored_in(outer).values()) if type(value) is str)
    return type(message) is str and message != "" and any(message in text for text in texts)

"""Counts a redirect and the request that follows it as one call, if both use the same circuit.

Otherwise a success would precede each failure of a dependency that redirects to its maintenance
page. See "Responses" in docs/internals/protocol.md.
"""

from typing import Any, NamedTuple
from urllib.parse import urldefrag, urljoin
from weakref import WeakKeyDictionary

from .._admission.gate import Gate
from .._admission.ticket import Ticket
from .attempt import Attempt

_STATUSES = (301, 302, 303, 307, 308)
# A library that follows a redirect does so within this many seconds.
_FOLLOW_SECONDS = 1
_MAX_WAITING = 256


class _Redirect(NamedTuple):
    url: str
    until: float
    # The admission that the next request takes over, if any.
    ticket: Ticket | None


class _Redirects:
    """The recent redirects of one circuit. They are successes until a library follows one."""

    def __init__(self) -> None:
        self.waiting: list[_Redirect] = []
        self.are_followed = False

    def expire(self, now: float) -> None:
        current = [each for each in self.waiting if now < each.until]
        self.are_followed &= len(current) == len(self.waiting)
        self.waiting = current


_of_gates = WeakKeyDictionary[Gate, _Redirects]()


def admit_after_redirect(attempt: Attempt, url: object) -> bool:
    """Admits a request that follows a redirect. Returns false for any other."""
    gate = attempt.gate
    if not ((redirects := _of_gates.get(gate)) and redirects.waiting):
        return False
    wanted = urldefrag(str(url)).url
    with gate.shared.lock:
        redirects.expire(gate.shared.now())
        if not (found := next((each for each in redirects.waiting if each.url == wanted), None)):
            return False
        redirects.waiting.remove(found)
        redirects.are_followed = True
    if found.ticket:
        attempt.admit_with(found.ticket)
    return bool(found.ticket)


def note_redirect(attempt: Attempt, url: object, response: Any) -> None:
    """Ends the call without an outcome if the response is a redirect that will be followed."""
    if response.status_code not in _STATUSES or not (location := response.headers.get("Location")):
        return
    try:
        target = urldefrag(urljoin(str(url), location)).url
    except ValueError:  # The library reports an invalid URL.
        return
    gate, ticket = attempt.gate, attempt.ticket
    with gate.shared.lock:
        redirects = _of_gates.setdefault(gate, _Redirects())
        redirects.expire(now := gate.shared.now())
        is_followed = redirects.are_followed and len(redirects.waiting) < _MAX_WAITING
        # A permit is good for one outcome, so the request after a probe needs its own.
        passed_on = ticket if is_followed and not ticket.probe else None
        if len(redirects.waiting) < _MAX_WAITING:
            redirects.waiting.append(_Redirect(target, now + _FOLLOW_SECONDS, passed_on))
    if passed_on:
        attempt.end("ignored")
    elif is_followed:
        attempt.end_unrun()

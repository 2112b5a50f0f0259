"""Runs one part of a call that goes on afterwards, such as its request or one read of its body."""

from collections.abc import Awaitable, Callable
from typing import Any

from .._outcome.verdict import Kind
from .attempt import Attempt


class Owner:
    """Ends a call whose result becomes garbage before anybody has run it to its end."""

    def __init__(self, attempt: Attempt, kind: Kind = "ignored") -> None:
        self.attempt, self._kind = attempt, kind

    def __del__(self) -> None:
        self.attempt.cancelled = True
        self.attempt.end(self._kind)


def run_part(attempt: Attempt, work: Callable[[], Any]) -> Any:
    """Runs a part of an admitted call. Only an exception ends the call."""
    attempt.enter()
    try:
        with attempt.limit(awaits=False):
            return work()
    except BaseException as error:
        attempt.raised(error)
        raise
    finally:
        attempt.leave()


async def await_part(attempt: Attempt, start: Callable[[], Awaitable[Any]]) -> Any:
    """Like `run_part`, for a task."""
    attempt.enter()
    try:
        with attempt.limit(awaits=True):
            return await start()
    except BaseException as error:
        attempt.raised(error)
        raise
    finally:
        attempt.leave()

"""Computes the time to retry of a call that is rejected after the open period.

See "Advice" in docs/internals/mechanisms.md. Needs the client's lock.
"""

from math import inf

# The first advice and the longest one, before the random factor.
_FIRST_SECONDS, _LONGEST_SECONDS = 0.5, 20
# The advice grows by this many seconds in each second.
_GROWTH = 2
# So many seconds after the latest advised time, the advice begins again.
_GRACE_SECONDS = 1


class Advice:
    def __init__(self) -> None:
        # The first rejection, and the latest time at which a call was told to return.
        self._since = self._advised_until = -inf

    def give(self, draw: float, now: float) -> float:
        """The seconds after which a rejected call should return. `draw` is random, from 0 to 1."""
        if now > self._advised_until + _GRACE_SECONDS:
            self._since = now
        seconds = min(_FIRST_SECONDS + _GROWTH * (now - self._since), _LONGEST_SECONDS) * (1 + draw / 2)
        self._advised_until = max(self._advised_until, now + seconds)
        return seconds

"""Times to retry: "Advice after the open period" in docs/internals/protocol.md."""

from math import inf

_FIRST_SECONDS, _LONGEST_SECONDS = 0.5, 20
_GROWTH = 2
# The advice begins again if nobody has returned so long after the latest advised time.
_GRACE_SECONDS = 1


class Advice:
    """A time that grows while rejected callers keep returning. It needs the client's lock."""

    def __init__(self) -> None:
        self._since = self._advised_until = -inf

    def give(self, draw: float, now: float) -> float:
        """The seconds after which a rejected call should return. `draw` is random."""
        if now > self._advised_until + _GRACE_SECONDS:
            self._since = now
        seconds = min(_FIRST_SECONDS + _GROWTH * (now - self._since), _LONGEST_SECONDS) * (1 + draw / 2)
        self._advised_until = max(self._advised_until, now + seconds)
        return seconds

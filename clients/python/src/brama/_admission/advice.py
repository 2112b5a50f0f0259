"""Computes the time to retry of a call that is rejected after a circuit's open period.

A rejection tells its caller when to try again. So all jobs that an open circuit has rejected return
when its open period ends. Only one of them can be the *probe*, the call that tests the dependency.
If the others were told to return at once, they would use up their attempts while the probe runs.

So they get a time that grows, the *advice*. It is 0.5 s plus twice the time since the first such
rejection, and at most 20 s. A random factor from 1 to 1.5 then spreads the jobs. For example, the
first job is told 0.5 to 0.75 s, and one that is rejected 2 s later is told 4.5 to 6.75 s. The
advice delays no admission: a call that returns earlier is decided as usual.

See "Advice after the open period" in docs/internals/protocol.md.
"""

from math import inf

# The first advice and the longest one, before the random factor.
_FIRST_SECONDS, _LONGEST_SECONDS = 0.5, 20
# The advice grows by this many seconds in each second.
_GROWTH = 2
# The advice begins again if nobody has returned so long after the latest advised time.
_GRACE_SECONDS = 1


class Advice:
    """A time that grows while rejected callers keep returning. It needs the client's lock."""

    def __init__(self) -> None:
        self._since = self._advised_until = -inf

    def give(self, draw: float, now: float) -> float:
        """The seconds after which a rejected call should return. `draw` is random, from 0 to 1."""
        if now > self._advised_until + _GRACE_SECONDS:
            self._since = now
        seconds = min(_FIRST_SECONDS + _GROWTH * (now - self._since), _LONGEST_SECONDS) * (1 + draw / 2)
        self._advised_until = max(self._advised_until, now + seconds)
        return seconds

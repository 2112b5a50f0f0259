"""Computes the time to retry of a call that is rejected after a circuit's open period.

A rejection tells its caller when to try again. So all jobs that an open circuit has rejected return
when its open period ends. Only one of them can be the *probe*, the call that tests the dependency.
If the others were told to return at once, they would use up their attempts while the probe runs.

So each of the other jobs gets a time to retry that grows, the *advice*. The advice is 0.5 s plus
twice the time since the first rejection after the open period, and at most 20 s. It is then
multiplied by a random factor from 1 to 1.5, so that the jobs do not return together.

For example, the first job is told 0.5 s times that factor, so 0.5 to 0.75 s. A job that is rejected
2 s later is told 0.5 + 2 * 2 = 4.5 s times the factor, so 4.5 to 6.75 s.

The client does not enforce the advice. A call that returns earlier is decided as usual.

See "Advice after the open period" in docs/internals/protocol.md.
"""

from math import inf

# The first advice and the longest one, before the random factor.
_FIRST_SECONDS, _LONGEST_SECONDS = 0.5, 20
# The advice grows by this many seconds in each second.
_GROWTH = 2
# If no call is rejected for this many seconds after the latest advised time, the next rejection
# counts as the first one again.
_GRACE_SECONDS = 1


class Advice:
    """Computes the advice for one circuit. The caller must hold the client's lock."""

    def __init__(self) -> None:
        # `_since` is the time of the first rejection, from which the advice grows. `_advised_until`
        # is the latest time at which a rejected call was told to return.
        self._since = self._advised_until = -inf

    def give(self, draw: float, now: float) -> float:
        """The seconds after which a rejected call should return. `draw` is random, from 0 to 1."""
        if now > self._advised_until + _GRACE_SECONDS:
            self._since = now
        seconds = min(_FIRST_SECONDS + _GROWTH * (now - self._since), _LONGEST_SECONDS) * (1 + draw / 2)
        self._advised_until = max(self._advised_until, now + seconds)
        return seconds

"""Gives each call that an adaptive circuit rejects its own time to retry.

An adaptive circuit protects an overloaded dependency by rejecting a part of the calls, which is
called *shedding*. If 100 rejected jobs all got the same time to retry, they would return together,
and most would be rejected again.

So the client gives them times one after the other, as if they stood in a queue. This imagined queue
is the *backlog*, and only the time of its end is stored. The cluster supplies three values: a base
time to retry, the *spacing* between two calls, and the longest backlog. For example, the base time
is 1 s and the spacing is 50 ms. Of 100 calls that are rejected together, the first is told about
1 s, and the last about 6 s. The base time varies at random by up to a half.

The time is only advice. A call that returns earlier is decided as usual.

See "Shedding" in docs/internals/protocol.md.
"""

from math import inf

from .view import View


class Backlog:
    """The rejected calls of one circuit whose time to retry has not come. Needs the lock."""

    def __init__(self) -> None:
        self._ends_at = -inf

    def add(self, view: View, draw: float, now: float) -> float:
        """Appends a rejected call, and returns its seconds to retry.

        `view` has the cluster's values: `shed_wait` is the base time, and `shed_spacing` the
        spacing. `draw` is random, from 0 to 1.
        """
        if not view.shed_spacing:
            return view.shed_wait
        ahead = max(self._ends_at - now, 0)
        if ahead > view.max_backlog:  # Most callers never return, so a full backlog begins again.
            ahead = 0
        self._ends_at = now + ahead + view.shed_spacing
        return ahead + view.shed_wait * (0.5 + draw)

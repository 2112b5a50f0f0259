"""Gives each call that an adaptive circuit rejects its own time to retry.

An adaptive circuit protects an overloaded dependency by rejecting a part of the calls, which is
called *shedding*. If 100 rejected jobs all got the same time to retry, they would return together,
and most would be rejected again.

So the client gives the rejected calls times one after the other, as if they stood in a queue. This
imagined queue is the *backlog*, and only the time of its end is stored. The cluster supplies three
values: a *base time* to retry, the *spacing* between two calls, and the longest backlog.

A call is told the length of the backlog plus the base time, and lengthens the backlog by one
spacing. For example, the base time is 1 s, the spacing is 50 ms, and 100 calls are rejected
together. The first is told 1 s, and the last 99 * 50 ms + 1 s, which is about 6 s. For each call,
the base time is also multiplied by a random factor from 0.5 to 1.5.

The client does not enforce these times. A call that returns earlier is decided as usual.

See "Shedding" in docs/internals/protocol.md.
"""

from math import inf

from .view import View


class Backlog:
    """The backlog of one circuit. The caller must hold the client's lock."""

    def __init__(self) -> None:
        self._ends_at = -inf

    def add(self, view: View, draw: float, now: float) -> float:
        """Appends a rejected call, and returns the seconds after which it should try again.

        `view` is the cluster's latest message about the circuit. Its `shed_wait` is the base time,
        `shed_spacing` the spacing, and `max_backlog` the longest backlog. `draw` is random, from 0
        to 1.
        """
        if not view.shed_spacing:
            return view.shed_wait
        ahead = max(self._ends_at - now, 0)
        if ahead > view.max_backlog:  # Most callers never return, so a full backlog begins again.
            ahead = 0
        self._ends_at = now + ahead + view.shed_spacing
        return ahead + view.shed_wait * (0.5 + draw)

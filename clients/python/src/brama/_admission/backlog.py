"""Spreads out the retries of calls that load shedding rejects.

Each call is told a time behind those that were rejected before it, so they do not all return at
once. See "Shedding" in docs/internals/protocol.md. Needs the client's lock.
"""

from math import inf

from .view import View


class Backlog:
    def __init__(self) -> None:
        self._ends_at = -inf

    def add(self, view: View, draw: float, now: float) -> float:
        """Appends a rejected call, and returns its seconds to retry. `draw` is random, 0 to 1."""
        if not view.shed_spacing:
            return view.shed_wait
        ahead = max(self._ends_at - now, 0)
        if ahead > view.max_backlog:  # Most callers never return, so a full backlog begins again.
            ahead = 0
        self._ends_at = now + ahead + view.shed_spacing
        return ahead + view.shed_wait * (0.5 + draw)

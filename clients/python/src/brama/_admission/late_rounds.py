"""Notices that probes are cancelled long after a sibling was rejected.

See "Probes" in docs/internals/protocol.md.
"""

# After so many late rounds, the siblings of one probe wait.
_LATE_ROUNDS = 3


class LateRounds:
    """Counts the cancellations of probes that a rejection may have caused, across openings."""

    def __init__(self) -> None:
        # The number of the round to which a new probe belongs.
        self.current = 0
        self._first = 0

    def add(self, number: int) -> None:
        """Counts a round, unless it has counted or has begun before the last reset."""
        if number == self.current:
            self.current += 1

    def reset(self) -> None:
        self.current += 1
        self._first = self.current

    def are_enough(self) -> bool:
        return self.current - self._first >= _LATE_ROUNDS

"""Counts the probes that are cancelled long after the rejection of a sibling.

See "Siblings" in docs/internals/protocol.md. Probes that run together count as one round: the
first late cancellation raises `current`, and the others then have an old number.
"""

# After so many late rounds, the siblings of one probe wait.
_LATE_ROUNDS = 3


class LateRounds:
    """Counts the late rounds of one circuit. The count lasts when the circuit opens again."""

    def __init__(self) -> None:
        # The number of the round to which a new probe belongs.
        self.current = 0
        # The number of the first round since the last reset.
        self._first = 0

    def add(self, number: int) -> None:
        """Counts the late cancellation of a probe that began when `current` was `number`."""
        if number == self.current:
            self.current += 1

    def reset(self) -> None:
        """Sets the count to zero. The probes that run now no longer count."""
        self.current += 1
        self._first = self.current

    def are_enough(self) -> bool:
        return self.current - self._first >= _LATE_ROUNDS

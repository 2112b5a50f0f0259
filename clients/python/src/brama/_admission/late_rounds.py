"""Notices that probes keep being cancelled long after a call beside them was rejected.

A half-open circuit admits one call to test the dependency, the *probe*. A call that begins together
with the probe is its *sibling*, and is rejected. If both belong to one task group, that rejection
makes the group cancel the probe, so the circuit never closes. The cure is that siblings wait for
the probe instead of being rejected.

If a probe is cancelled within 250 ms after such a rejection, the class `Probes` applies that cure
at once. But a program can cancel later, for example after 700 ms of cleanup. Such a late
cancellation can also be chance, because a busy process always rejects some sibling. So the client
only counts it, as a *late round*. After three late rounds, the siblings of the next probe wait, to
see whether that helps.

Several probes can run and be cancelled together, and must count as one round. So each probe
remembers the number `current` from its start. The first late cancellation raises `current`. The
other probes then have an old number, and do not count.

See "Probes" in docs/internals/protocol.md.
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
        """Whether the siblings of the next probe should wait."""
        return self.current - self._first >= _LATE_ROUNDS

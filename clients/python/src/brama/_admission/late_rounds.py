"""Notices that probes keep being cancelled long after a call beside them was rejected.

A half-open circuit admits one call to test the dependency, the *probe*. A call that begins together
with it is its *sibling*, and is rejected. A task group then cancels the probe, so the circuit never
closes. The cure is that siblings wait for the probe.

If the cancellation follows the rejection within 250 ms, `Probes` applies that cure at once. But a
program can cancel later, for example after 700 ms of cleanup. That is weak evidence, because a busy
process always rejects some sibling. So it only counts as a *late round*. After three of them, the
siblings of the next probe wait as a trial.

Rounds have numbers, so that probes which run at the same time count once. See "Probes" in
docs/internals/protocol.md.
"""

# After so many late rounds, the siblings of one probe wait.
_LATE_ROUNDS = 3


class LateRounds:
    """Counts the cancellations of probes that a rejection may have caused, across openings."""

    def __init__(self) -> None:
        # The number of the round to which a new probe belongs.
        self.current = 0
        # The number of the first round since the last reset.
        self._first = 0

    def add(self, number: int) -> None:
        """Counts the round with this number, unless it has counted or is from before a reset."""
        if number == self.current:
            self.current += 1

    def reset(self) -> None:
        self.current += 1
        self._first = self.current

    def are_enough(self) -> bool:
        return self.current - self._first >= _LATE_ROUNDS

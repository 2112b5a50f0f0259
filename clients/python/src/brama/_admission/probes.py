"""Tracks this process's probes in one half-open period, and the calls that start with them.

Such a call is a sibling. A program that cancels a group of calls when one fails would cancel each
probe as soon as a sibling is rejected, and the circuit would never close. Once that is seen,
siblings wait for their probe. See "Probes" and "Siblings" in docs/internals/protocol.md.

A call that a probe makes in another thread can go unrecognized. Once its rejection has failed a
probe, all calls pass while a probe runs.

All methods but `delays_siblings` need the client's lock.
"""

from dataclasses import dataclass
from math import inf

from .late_rounds import LateRounds
from .ticket import Caller, Running, Ticket

# A call that begins before a probe is this old is its sibling.
_SIBLING_SECONDS = 0.1
# The rejection of a sibling is the cause of a cancellation that follows within this time.
_CAUSE_SECONDS = 0.25
# At most so many siblings of one probe pass without a permit.
_MAX_OVERDUE = 8


@dataclass(slots=True)
class _Probe:
    # Calls that begin before this time are siblings.
    siblings_until: float
    thread: int
    # See `LateRounds`.
    round: int
    lost_a_sibling: bool
    # The time of the last rejection of a sibling whose caller has got an exception.
    raised_at: float
    ended: bool = False
    # The overdue siblings that were admitted.
    passed_siblings: int = 0


class Probes:
    def __init__(self, late_rounds: LateRounds, siblings_wait: bool = False) -> None:
        # A probe stays until it ends, or with a permit until the answer to its report.
        self.by_ticket: dict[Ticket, _Probe] = {}
        # When the cluster last answered the report of a probe.
        self.answered_at = -inf
        # Whether the siblings of all probes wait, because a rejection has cancelled a probe or a
        # trial has succeeded.
        self.siblings_wait = siblings_wait
        self._late_rounds = late_rounds
        self._trial: Ticket | None = None
        # The times of the last rejection, and of the last one whose caller has got an exception.
        self._rejected_at = self._raised_at = -inf
        # Whether a probe has failed by the rejection of an inner call that was not recognized.
        self._hides_calls = False

    def begin(self, ticket: Ticket, call: Running, caller: Caller, now: float) -> Ticket:
        """Remembers a probe. Calls that were rejected since it asked are its siblings too."""
        if ticket.probe:
            if self._late_rounds.are_enough():
                self._late_rounds.reset()
                self._trial = ticket
            call.probes = self
            self.by_ticket[ticket] = _Probe(
                siblings_until=now + _SIBLING_SECONDS,
                thread=call.thread,
                round=self._late_rounds.current,
                lost_a_sibling=self._rejected_at >= caller.began,
                raised_at=self._raised_at if self._raised_at >= caller.began else -inf,
            )
        return ticket

    def admits_all(self) -> bool:
        """Whether all calls pass now, because any of them can be an inner call of the probe."""
        return self._hides_calls and self.is_probing()

    def is_probing(self) -> bool:
        return not all(probe.ended for probe in self.by_ticket.values())

    def delays_siblings(self) -> bool:
        return self.siblings_wait or self._trial in self.by_ticket or self._late_rounds.are_enough()

    def delays(self, caller: Caller) -> bool:
        """Whether a call is a sibling that must wait. It must not block its probe's thread."""
        return any(probe.ended or probe.thread != caller.blocks for probe in self._awaited_by(caller))

    def passes_overdue(self, caller: Caller) -> bool:
        """Whether an overdue sibling is admitted. If so, it counts as one of its probe's eight."""
        for probe in self._awaited_by(caller):
            if not probe.ended and probe.passed_siblings < _MAX_OVERDUE:
                probe.passed_siblings += 1
                return True
        return False

    def _awaited_by(self, caller: Caller) -> list[_Probe]:
        """The probes of which this call is a sibling, and whose siblings must wait."""
        return [
            probe
            for ticket, probe in self.by_ticket.items()
            if caller.began < probe.siblings_until and (self.siblings_wait or ticket is self._trial)
        ]

    def on_rejection(self, call: Running, now: float) -> None:
        """Notes a rejected call, as possible evidence for the cancellation of a probe.

        A call that has waited for a probe is no evidence. Its caller's deadline ends at about this
        time, and can cancel the probe by itself.
        """
        if call.waited_for_probe:
            return
        call.probes = self
        self._rejected_at = call.rejected_at = now
        for probe in self.by_ticket.values():
            probe.lost_a_sibling |= call.began < probe.siblings_until
        if not call.has_fallback:
            self.on_raised(call)

    def on_raised(self, call: Running) -> None:
        """Notes that the caller of a rejected call gets an exception, which can cancel a probe."""
        self._raised_at = max(self._raised_at, call.rejected_at)
        for probe in self.by_ticket.values():
            if call.began < probe.siblings_until:
                probe.raised_at = max(probe.raised_at, call.rejected_at)

    def on_end(self, call: Running, now: float) -> None:
        """Looks for the cause of a probe's cancellation, which can make siblings wait."""
        if not (probe := self.by_ticket.get(call.ticket)):
            return
        probe.ended = True
        self._hides_calls |= call.rejected_inside
        if call.cancelled:
            if now - probe.raised_at <= _CAUSE_SECONDS and not call.waited_for_probe:
                self.siblings_wait = True
            elif probe.lost_a_sibling:
                self._late_rounds.add(probe.round)
        elif call.counted != "ignored":
            self._late_rounds.reset()
            self.siblings_wait |= call.ticket is self._trial and call.counted == "successes"
        if not call.ticket.permit:
            del self.by_ticket[call.ticket]

    def on_answer(self, permit: str, now: float) -> None:
        self.by_ticket = {
            ticket: probe for ticket, probe in self.by_ticket.items() if ticket.permit != permit
        }
        self.answered_at = now

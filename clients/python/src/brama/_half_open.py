"""The probes of this process in one half-open period: "Probes" in docs/internals/protocol.md.

All methods need the lock of the client.
"""

import threading
from dataclasses import dataclass
from math import inf

from ._ticket import Patience, Running, Ticket

# A call that begins before a probe is this old is its sibling.
_SIBLING_SECONDS = 0.1
# The siblings of one probe that pass without a permit.
_MAX_OVERDUE = 8


@dataclass(slots=True)
class _Probe:
    siblings_until: float
    thread: int
    lost_a_sibling: bool
    ended: bool = False
    passed_siblings: int = 0


class HalfOpen:
    def __init__(self, siblings_wait: bool = False) -> None:
        # A probe stays here until it has ended, or with a permit until its report is answered.
        self.probes: dict[Ticket, _Probe] = {}
        self.rejected_at = self.answered_at = -inf
        # The rejection of a sibling has cancelled a probe, as in a `TaskGroup`.
        self.siblings_wait = siblings_wait
        # A probe has made a call where its context does not reach, as in a pool of threads.
        self._hides_calls = False

    def begin(self, ticket: Ticket, patience: Patience, now: float) -> Ticket:
        if ticket.probe:
            self.probes[ticket] = _Probe(
                now + _SIBLING_SECONDS, threading.get_ident(), self.rejected_at >= patience.began
            )
        return ticket

    def admits_all(self) -> bool:
        return self._hides_calls and self.is_probing()

    def is_probing(self) -> bool:
        return not all(probe.ended for probe in self.probes.values())

    def passes_overdue(self, patience: Patience) -> bool:
        """Whether an overdue sibling passes. If so, it is counted."""
        for probe in self.probes.values():
            is_sibling = patience.began < probe.siblings_until
            if is_sibling and not probe.ended and probe.passed_siblings < _MAX_OVERDUE:
                probe.passed_siblings += 1
                return True
        return False

    def delays(self, patience: Patience) -> bool:
        """Whether a call waits for a probe. It must not block the thread that the probe needs."""
        return self.siblings_wait and any(
            patience.began < probe.siblings_until and (probe.ended or probe.thread != patience.blocks)
            for probe in self.probes.values()
        )

    def on_rejection(self, patience: Patience, now: float) -> None:
        self.rejected_at = now
        for probe in self.probes.values():
            probe.lost_a_sibling |= patience.began < probe.siblings_until

    def on_end(self, call: Running) -> None:
        if probe := self.probes.get(call.ticket):
            probe.ended = True
            self.siblings_wait |= call.cancelled and probe.lost_a_sibling
            self._hides_calls |= call.rejected_inside
            if not call.ticket.permit:
                del self.probes[call.ticket]

    def on_answer(self, permit: str, now: float) -> None:
        self.probes = {ticket: probe for ticket, probe in self.probes.items() if ticket.permit != permit}
        self.answered_at = now

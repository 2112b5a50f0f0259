"""Tracks the probes of this process in one half-open period, and the calls beside them.

A half-open circuit admits one call to test the dependency, the *probe*. Suppose that a program
starts three calls of the circuit together, and cancels all when one fails. The first becomes the
probe, the other two are rejected, and so the program cancels the probe. That repeats with each
probe, and the circuit never closes.

A call that begins before a probe is 100 ms old is a *sibling* of that probe. The cure is that
siblings wait for the probe's end instead of being rejected. But most programs do not cancel a
probe, and want their rejections at once. So siblings wait only after the client has seen evidence
of the problem. There are two kinds:

- Strong evidence: a probe is cancelled within 250 ms after the rejection of a sibling. The client
  *blames* that rejection, and the siblings of later probes wait. A rejection is not blamed if the
  program's fallback has answered it, because the caller has then seen no error.
- Weak evidence: a sibling is rejected and the probe is cancelled, but no rejection is blamed. That
  can be chance, because a busy process always rejects some sibling. It counts as one *late round*,
  also if several probes ran at the same time. After three late rounds, the siblings of the next
  probe wait as a *trial*. If that probe succeeds, the siblings of later probes wait too.

A sibling that has waited for 30 s, or for a quarter of its time, is *overdue*. Rejecting it would
still cancel the probe. So up to eight overdue siblings of each probe are admitted, and further ones
keep waiting.

A probe can also make an *inner* call, which is a call of its own circuit. The client admits inner
calls, but cannot always recognize them. It then rejects the inner call, and the probe fails with
that rejection. Once that has happened, the client admits all calls while a probe runs.

Each admitted call has a record, its *ticket*. If the cluster has allowed a probe, the ticket has
the id of that permission, the *permit*. While the cluster cannot decide, the *offline breaker* in
this process admits probes, which have no permit.

All methods but `delays_siblings` need the lock of the client. See "Probes" in
docs/internals/protocol.md.
"""

from dataclasses import dataclass
from math import inf

from .late_rounds import LateRounds
from .ticket import Caller, Running, Ticket

# A call that begins before a probe is this old is its sibling.
_SIBLING_SECONDS = 0.1
# The rejection of a sibling is the cause of a cancellation that follows within this time.
_BLAME_SECONDS = 0.25
# At most so many siblings of one probe pass without a permit.
_MAX_OVERDUE = 8


@dataclass(slots=True)
class _Probe:
    # Calls that begin before this time are siblings.
    siblings_until: float
    # The id of the thread that runs the probe.
    thread: int
    # The number of the round in which the probe began. Probes with one number count as one late
    # round.
    round: int
    # Whether a sibling was rejected.
    lost_a_sibling: bool
    # The time of the last rejection of a sibling whose caller has got an exception.
    raised_at: float
    ended: bool = False
    # The overdue siblings that were admitted.
    passed_siblings: int = 0


class Probes:
    def __init__(self, late_rounds: LateRounds, siblings_wait: bool = False) -> None:
        # The known probes. One without a permit stays until it ends. One with a permit stays until
        # the cluster has answered the report of its outcome.
        self.by_ticket: dict[Ticket, _Probe] = {}
        # When the cluster last answered the report of a probe.
        self.answered_at = -inf
        # Whether the siblings of all probes wait, after a blamed rejection or a successful trial.
        self.siblings_wait = siblings_wait
        self._late_rounds = late_rounds
        # The ticket of the trial: the one probe whose siblings wait because of three late rounds.
        self._trial: Ticket | None = None
        # The times of the last rejection, and of the last one whose caller has got an exception.
        self._rejected_at = self._raised_at = -inf
        # Whether a probe has failed by the rejection of an inner call that was not recognized.
        self._hides_calls = False

    def begin(self, ticket: Ticket, call: Running, caller: Caller, now: float) -> Ticket:
        """Remembers an admitted call if it is a probe.

        Returns its ticket. `call` has the state of the call, and `caller` says when it asked for
        admission. Calls that were rejected since then count as its siblings too.
        """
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
        """Whether the siblings of a running probe or of the next one wait."""
        return self.siblings_wait or self._trial in self.by_ticket or self._late_rounds.are_enough()

    def delays(self, caller: Caller) -> bool:
        """Whether a call is a sibling that must wait for a probe.

        It does not wait if that would block the thread in which the probe runs.
        """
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
        """Draws the conclusion from the end of a probe.

        A cancelled probe can blame a rejection, or count as a late round. A probe that has
        succeeded or failed sets the count of late rounds to zero.
        """
        if not (probe := self.by_ticket.get(call.ticket)):
            return
        probe.ended = True
        self._hides_calls |= call.rejected_inside
        if call.cancelled:
            if now - probe.raised_at <= _BLAME_SECONDS and not call.waited_for_probe:
                self.siblings_wait = True
            elif probe.lost_a_sibling:
                self._late_rounds.add(probe.round)
        elif call.counted != "ignored":
            self._late_rounds.reset()
            self.siblings_wait |= call.ticket is self._trial and call.counted == "successes"
        if not call.ticket.permit:
            del self.by_ticket[call.ticket]

    def on_answer(self, permit: str, now: float) -> None:
        """Forgets the probe with this permit, because the cluster has answered its report."""
        self.by_ticket = {
            ticket: probe for ticket, probe in self.by_ticket.items() if ticket.permit != permit
        }
        self.answered_at = now

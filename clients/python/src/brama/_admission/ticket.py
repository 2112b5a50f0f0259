"""What a circuit knows about one call, from its request for admission to its end.

A `Caller` has the deadlines of a call that asks for admission. The answer is a `Ticket`, which says
how the outcome will count. `Running` has all that changes during the call.

The times matter because a timeout is not always the dependency's fault. For example, a call times
out after 2 s. It is a failure if the process stalled for 0.3 s of them, and is ignored if it
stalled for 1.2 s.

Terms:

- A *view* is the cluster's message about one circuit: whether to admit calls, and when to report
  them.
- A *generation* is a number that rises with each change of the circuit's state. A call belongs to
  the generation that has admitted it, and only calls of the current one can change the state.
- The *totals* are the circuit's statistics. An outcome that is reported with generation 0 counts
  only there, and changes no state.
- A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
  cluster's permission for one probe.
- A *sibling* is a call that begins together with a probe, and may have to wait for it. It is
  *overdue* when it has waited too long. A few overdue siblings pass without a permit.
- A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
  enough to open the circuit.
- A *slot* is the place of one running call under the limit of an adaptive circuit. An *inner* call
  begins inside another call of the same circuit, and shares the slot of that outer call.
- A call is *slow* from the moment at which it passes the policy's `slow_call_duration`, even if it
  never ends.
- A *stall* is a time in which the process did not run, as in a long garbage collection.
"""

from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from .._base.stalls import Stalls, Ticks
from .._outcome.verdict import Kind
from .load import Cohort

if TYPE_CHECKING:
    from .probes import Probes

# A shorter wait or stall excuses no timeout.
_MIN_LOST_SECONDS = 0.01
# A timeout is ignored if the wait for admission took over a tenth of the call's whole time, or the
# wait and the stalls together over half of it.
_WAITED_SHARE, _LOST_SHARE = 0.1, 0.5


class Caller(NamedTuple):
    """A caller that asks for admission. Its deadlines are times of the client's clock."""

    began: float
    # The deadlines of its waits: for a view or a hold, for a permit, and for a sibling's probe.
    until: float
    permit_until: float
    probe_until: float
    # From this time on, the call is an overdue sibling.
    overdue_at: float
    # The call waits for a view only until this many seconds after the circuit has asked for one.
    view_seconds: float
    # The id of the thread that the wait blocks.
    blocks: int | None = None
    # Whether a task awaits the call, but a wait for a probe would block the event loop.
    cannot_wait: bool = False


@dataclass(eq=False, frozen=True, slots=True)
class Ticket:
    """An admission. The ordinary calls of a generation share one."""

    # None if the client had no view.
    generation: int | None
    # The id of the cluster to which the generation belongs, or "".
    cluster: str
    permit: str = ""
    # Whether the call is a probe of the cluster or of the offline breaker.
    probe: bool = False


# The ticket of calls that count in the totals only.
UNCOUNTED = Ticket(0, "")
# The ticket of siblings that pass beside a probe. They count in the totals only, too.
OVERDUE = Ticket(0, "")


class Running:
    """One call. Most calls keep these defaults, so they cost nothing."""

    ticket = UNCOUNTED
    # When the call was admitted, and the seconds that it has waited before.
    began = waited = 0.0
    # When the call becomes slow, and when it fails although it has not ended.
    slow_at = fail_at = inf
    # Whether `Timers` watches these two times, and whether the call has been counted as slow.
    timed = was_slow = False
    # Whether a probe was cancelled, or has ended with a rejection by its own circuit.
    cancelled = rejected_inside = False
    # The probes of the half-open period in which the call is a probe or was rejected.
    probes: "Probes | None" = None
    # When the call was rejected in that period.
    rejected_at = -inf
    has_fallback = False
    # Whether the call has waited as a sibling. It is then near its caller's deadline, so its
    # cancellation says nothing about other siblings.
    waited_for_probe = False
    # How the call has counted. It counts once.
    counted: Kind | None = None
    # The counter of running calls that has this call, or `SHARED_SLOT` for an inner call.
    cohort: Cohort | None = None
    # The outer call whose slot this call shares.
    slot_owner: "Running | None" = None
    # The failures of the inner calls that share this call's slot.
    failures_inside = 0
    # The event loop of the call, and the id of its task.
    loop: Ticks | None = None
    task = 0
    # The id of the thread that has last asked for the call's admission.
    thread = 0

    def has_passed_a_limit(self, now: float) -> bool:
        return bool(self.counted) or self.was_slow or now >= min(self.slow_at, self.fail_at)

    def stalled(self, stalls: Stalls, now: float) -> float:
        return stalls.stalled(self.began, now, self.loop, self.task)

    def lost_its_time(self, stalls: Stalls, now: float) -> bool:
        """Whether this process has taken so much of the call's time that a timeout says nothing."""
        whole, lost = self.waited + now - self.began, self.waited + self.stalled(stalls, now)
        return any(
            seconds >= _MIN_LOST_SECONDS and seconds > share * whole
            for seconds, share in ((self.waited, _WAITED_SHARE), (lost, _LOST_SHARE))
        )

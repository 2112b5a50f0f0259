"""What a circuit knows about one call, from its request for admission to its end.

Three classes describe the same call. `Caller` says how long the call may wait for admission. An
admitted call gets a `Ticket`, which says how its outcome will count. `Running` has all that changes
during the call.

`Running` also decides whether a timeout is the dependency's fault. A call loses time in its own
process while it waits for admission, and during a stall. A timeout is ignored if the wait took over
a tenth of the call's whole time, or if the wait and the stalls together took over half. For
example, a call times out after 2 s without a wait, so half of its time is 1 s. It is a failure
after a stall of 0.3 s, and is ignored after a stall of 1.2 s.

Terms:

- A *view* is the cluster's message about one circuit. It tells the client whether to admit calls,
  and when to report their outcomes.
- A *generation* is a number that the cluster raises with each change of the circuit's state. A call
  keeps the generation in which it was admitted. Only calls of the current generation can change the
  state.
- The *totals* are the circuit's statistics. An outcome that is reported with generation 0 counts
  only there, and changes no state.
- A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
  cluster's permission for one probe.
- A *sibling* is a call that begins together with a probe of its circuit. Its rejection can make the
  program cancel the probe, so a sibling may have to wait for the probe instead. A sibling that has
  waited for 30 s, or for a quarter of its time, is *overdue*. Up to eight overdue siblings of a
  probe are admitted without a permit.
- A *hold* begins when this client alone has had enough failures in a row to open the circuit. New
  calls then wait until the cluster has answered the report of these failures.
- A *slot* is the place of one running call, while an adaptive circuit limits how many run at a
  time. An *inner* call begins inside another call of the same circuit, the *outer* call. It uses
  the slot of the outer call.
- A call is *slow* from the moment at which it has run for the policy's `slow_call_duration`, even
  if it never ends.
- A *stall* is a time in which the process did not run, as in a long garbage collection.
- The *offline breaker* is an ordinary circuit breaker in this process. It decides about calls while
  the cluster cannot. It also decides during a *suspension*, which is the cluster's order that this
  client alone rejects its calls, because only they fail.
"""

from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from .._base.stalls import Stalls, Ticks
from .._outcome.verdict import Kind
from .load import Cohort

if TYPE_CHECKING:
    from .probes import Probes

# A wait or a stall below this many seconds never causes a timeout to be ignored.
_MIN_LOST_SECONDS = 0.01
# A timeout is ignored if the wait for admission took over a tenth of the call's whole time, or the
# wait and the stalls together over half of it.
_WAITED_SHARE, _LOST_SHARE = 0.1, 0.5


class Caller(NamedTuple):
    """A caller that asks for admission. Its deadlines are times of the client's clock."""

    # When the call asked for admission.
    began: float
    # When its wait for a view, or for the end of a hold, ends at the latest.
    until: float
    # When its wait for a permit ends at the latest.
    permit_until: float
    # When its wait for a probe, as a sibling, ends at the latest.
    probe_until: float
    # From this time on, the call is an overdue sibling.
    overdue_at: float
    # A second bound on the wait for a view. It counts from the client's request for the view, which
    # an earlier call can have caused.
    view_seconds: float
    # The id of the thread that the wait blocks, or None if it blocks none.
    blocks: int | None = None
    # Whether the call cannot wait for a probe, because that would block an event loop. Such a
    # sibling is overdue at once.
    cannot_wait: bool = False


@dataclass(eq=False, frozen=True, slots=True)
class Ticket:
    """An admission. The ordinary calls of a generation share one."""

    # The generation that has admitted the call. None if the client had no view.
    generation: int | None
    # The id of the cluster to which the generation belongs, or "".
    cluster: str
    # The id of the permit, or "" if the call has none.
    permit: str = ""
    # Whether the call is a probe of the cluster or of the offline breaker.
    probe: bool = False


# The ticket of calls that count in the totals only.
UNCOUNTED = Ticket(0, "")
# The ticket of overdue siblings that are admitted. They also count in the totals only.
OVERDUE = Ticket(0, "")


class Running:
    """The changing state of one call.

    The defaults are attributes of the class, so a call pays only for those that it changes.
    """

    ticket = UNCOUNTED
    # When the call was admitted, and the seconds that it has waited before.
    began = waited = 0.0
    # When the call becomes slow, and when it counts as timed out even if it still runs.
    slow_at = fail_at = inf
    # Whether a timer watches these two times, and whether the call has been counted as slow.
    timed = was_slow = False
    # Only for a probe: whether it was cancelled, and whether it has failed because its own circuit
    # has rejected an inner call.
    cancelled = rejected_inside = False
    # If the call is a probe, or a half-open circuit has rejected it: the object that tracks the
    # probes of that half-open period.
    probes: "Probes | None" = None
    # When the half-open circuit rejected the call.
    rejected_at = -inf
    # Whether the program has a fallback, which answers a rejection in place of an exception.
    has_fallback = False
    # Whether the call has waited for a probe as a sibling. It is then near its caller's deadline.
    # So if it becomes a probe and is cancelled, the client does not blame the rejection of a
    # sibling.
    waited_for_probe = False
    # The outcome as which the call was counted, or None before that. A call counts once.
    counted: Kind | None = None
    # For an adaptive circuit: the counter of running calls in which this call takes its slot. An
    # inner call has the marker `SHARED_SLOT` instead.
    cohort: Cohort | None = None
    # The outer call whose slot this call shares.
    slot_owner: "Running | None" = None
    # The failures of the inner calls that use this call's slot. After too many, further inner calls
    # need their own slots.
    failures_inside = 0
    # The stalls of the call's event loop, and the id of its task.
    loop: Ticks | None = None
    task = 0
    # The id of the thread that has last asked for the call's admission.
    thread = 0

    def has_passed_a_limit(self, now: float) -> bool:
        """Whether the call has become slow, has timed out, or has been counted already."""
        return bool(self.counted) or self.was_slow or now >= min(self.slow_at, self.fail_at)

    def stalled(self, stalls: Stalls, now: float) -> float:
        """The seconds of the stalls since the call's admission."""
        return stalls.stalled(self.began, now, self.loop, self.task)

    def lost_its_time(self, stalls: Stalls, now: float) -> bool:
        """Whether this process has taken so much of the call's time that a timeout says nothing."""
        whole, lost = self.waited + now - self.began, self.waited + self.stalled(stalls, now)
        return any(
            seconds >= _MIN_LOST_SECONDS and seconds > share * whole
            for seconds, share in ((self.waited, _WAITED_SHARE), (lost, _LOST_SHARE))
        )

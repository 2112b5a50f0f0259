"""What a circuit knows about a call."""

from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from .._base.stalls import Stalls, Ticks
from .._outcome.verdict import Kind
from .load import Cohort

if TYPE_CHECKING:
    from .probes import Probes

_MIN_LOST_SECONDS = 0.01
# The shares of a call's time that excuse a timeout: of its wait, and of its wait and stalls.
_WAITED_SHARE, _LOST_SHARE = 0.1, 0.5


class Caller(NamedTuple):
    """A caller that asks for admission. Its deadlines are times of the client's clock."""

    began: float
    # The deadlines of its waits: for a view or a hold, for a permit, and for a sibling's probe.
    until: float
    permit_until: float
    probe_until: float
    # From this time on, the call can pass beside that probe.
    overdue_at: float
    # The caller waits for a view only in so many seconds after the circuit has asked for one.
    view_seconds: float
    # The id of the thread that the wait blocks.
    blocks: int | None = None
    # Whether a task awaits the call, but a wait for a probe would block the event loop.
    cannot_wait: bool = False


@dataclass(eq=False, frozen=True, slots=True)
class Ticket:
    """An admission. The ordinary calls of a generation share one."""

    generation: int | None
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
    timed = was_slow = False
    # Whether a probe was cancelled, or has ended with a rejection by its own circuit.
    cancelled = rejected_inside = False
    # The probes of the half-open period in which the call is a probe or was rejected.
    probes: "Probes | None" = None
    # When the call was rejected in that period.
    rejected_at = -inf
    has_fallback = False
    # A call that has waited is near its caller's deadline, so its cancellation shows no cause.
    waited_for_probe = False
    # How the call has counted. It counts once.
    counted: Kind | None = None
    # Set if the call counts as running, or shares the slot of an outer call.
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

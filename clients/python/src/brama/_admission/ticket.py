"""What a circuit knows about one call, from its request for admission to its end.

See "Decide" and "Stalls" in docs/internals/protocol.md.
"""

from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING, NamedTuple

from .._base.stalls import Stalls, Ticks
from .._outcome.verdict import Kind

if TYPE_CHECKING:
    from .probes import Probes

# A wait or a stall below this many seconds never causes a timeout to be ignored.
_MIN_LOST_SECONDS = 0.01
# A timeout is ignored if the wait for admission took over a tenth of the call's whole time, or the
# wait and the stalls together over half of it.
_WAITED_SHARE, _LOST_SHARE = 0.1, 0.5


class Caller(NamedTuple):
    """A caller that asks for admission. Its deadlines are times of the client's clock."""

    began: float
    # When its waits end: for a view or a hold, for a permit, and as a sibling for a probe.
    until: float
    permit_until: float
    probe_until: float
    # From this time on, the call is an overdue sibling.
    overdue_at: float
    # Another bound on the wait for a view, from the request, which an earlier call can have caused.
    view_seconds: float
    # The id of the thread that the wait blocks, or None if it blocks none.
    blocks: int | None = None
    # Whether a wait for a probe would block an event loop.
    cannot_wait: bool = False


@dataclass(eq=False, frozen=True, slots=True)
class Ticket:
    """An admission. The ordinary calls of a generation share one."""

    # The generation that has admitted the call. None if the client had no view.
    generation: int | None
    # The id of the cluster to which the generation belongs, or "".
    cluster: str
    permit: str = ""
    probe: bool = False


# The ticket of calls that count in the totals only.
UNCOUNTED = Ticket(0, "")
# The ticket of overdue siblings that are admitted. They also count in the totals only.
OVERDUE = Ticket(0, "")


@dataclass(frozen=True, slots=True)
class Refusal:
    """The fields of a rejection by an open circuit, which later calls get before `until`."""

    state: str
    reason: str | None
    cause: str
    retry_at: float
    until: float


class Running:
    """The changing state of one call.

    The defaults are attributes of the class, so a call pays only for those that it changes.
    """

    ticket = UNCOUNTED
    # When the call was admitted, and the seconds that it has waited before.
    began = waited = 0.0
    # When the call becomes slow, and when it counts as timed out even if it still runs.
    slow_at = fail_at = inf
    # Whether the call has ended, and whether it has been counted as slow.
    ended = was_slow = False
    # Whether a probe was cancelled, and whether the rejection of an inner call has failed it.
    cancelled = rejected_inside = False
    # Set for a probe, and for a call that a half-open circuit has rejected.
    probes: Probes | None = None
    rejected_at = -inf
    has_fallback = False
    # Such a call is near its caller's deadline, which is then the likely cause of a cancellation.
    waited_for_probe = False
    # The outcome as which the call was counted, or None before that. A call counts once.
    counted: Kind | None = None
    # Whether the call runs inside another call of its circuit, and so takes no slot.
    is_inner = False
    # Whether the end of the call is a measurement for the load. A stream's first item replaces it.
    counts_for_load = True
    # Whether the call counts as unanswered while it runs, and whether it has delivered anything.
    is_waiting, has_delivered = True, False
    # Whether its caller has given up on the call, in a way that counts for the throttle.
    is_abandoned = False
    # The outer call whose slot this call shares.
    slot_owner: Running | None = None
    # The failures of the inner calls that share this call's slot.
    failures_inside = 0
    # The status from 400 to 499 of a response that counts as a success, or 0.
    client_error = 0
    # Whether the call has returned a query that has not run.
    unrun = False
    # The stalls of the call's event loop, and the id of its task.
    loop: Ticks | None = None
    task = 0
    # The id of the thread that has last asked for the call's admission.
    thread = 0
    # The shortest limit on a stream's wait for its first item, or 0 without one.
    first_item_limit: float | None = None
    # When a stream got its first item, and when its current wait for a later one began.
    first_item_at: float | None = None
    wait_began = -inf
    # Whether a stream has been counted as a success before its end.
    counted_early = False
    # Whether a stream counts once it has flowed, because it is a probe or was sent in an outage.
    must_flow = False
    # Whether nobody reads the call's response, so that it is a success at `fail_at`.
    is_unread = False

    def stop_running(self) -> None:
        """Frees the slot of a stream that has been answered, although its call goes on."""

    def latency(self, now: float) -> float:
        return now - self.began

    def due_at(self) -> float:
        """When a timer must look at the call."""
        return min(self.slow_at, self.fail_at)

    def stalled(self, stalls: Stalls, now: float) -> float:
        return stalls.stalled(max(self.began, self.wait_began), now, self.loop, self.task)

    def lost_its_time(self, stalls: Stalls, now: float) -> bool:
        """Whether this process has taken so much of the call's time that a timeout says nothing."""
        whole = self.waited + now - max(self.began, self.wait_began)
        lost = self.waited + self.stalled(stalls, now)
        return any(
            seconds >= _MIN_LOST_SECONDS and seconds > share * whole
            for seconds, share in ((self.waited, _WAITED_SHARE), (lost, _LOST_SHARE))
        )

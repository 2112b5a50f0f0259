"""What a circuit knows about a call."""

from dataclasses import dataclass
from math import inf

from ._outcomes import Kind
from ._stalls import Ticker, Ticks

_MIN_LOST_SECONDS, _LOST_SHARE = 0.01, 0.1


@dataclass(eq=False, frozen=True, slots=True)
class Ticket:
    """An admission. The ordinary calls of a generation share one."""

    generation: int | None
    cluster: str
    permit: str = ""
    # A probe of the cluster or of the local breaker.
    probe: bool = False


# For calls that count in the totals only.
UNCOUNTED = Ticket(0, "")


class Running:
    """One call. Most calls keep these defaults, so they cost nothing."""

    ticket = UNCOUNTED
    # When it was admitted, and the seconds that it has waited before.
    began = waited = 0.0
    # When it becomes slow, and when it fails although it has not ended.
    slow_at = fail_at = inf
    timed = was_slow = False
    # How it has counted. It counts once.
    counted: Kind | None = None
    # Its event loop, and the id of its task.
    loop: Ticks | None = None
    task = 0

    def has_passed_a_limit(self, now: float) -> bool:
        return bool(self.counted) or self.was_slow or now >= min(self.slow_at, self.fail_at)

    def stalled(self, ticker: Ticker, now: float) -> float:
        return ticker.stalled(self.began, now, self.loop, self.task)

    def lost_its_time(self, ticker: Ticker, now: float) -> bool:
        """Whether this process has taken so much of its time that a timeout says nothing."""
        lost = self.waited + self.stalled(ticker, now)
        return lost >= _MIN_LOST_SECONDS and lost > _LOST_SHARE * (self.waited + now - self.began)

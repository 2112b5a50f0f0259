"""Counts and limits the running calls of an adaptive circuit.

The cluster protects an overloaded dependency with a *limit* on the calls that each client runs at a
time. Each running call takes one *slot*. To find the limit, the cluster needs each client's *load*:
its running calls, the duration of its last success, and the timeout of its calls.

A call must pass three checks of the limit:

- `share` is the probability with which it passes.
- `running` is the number of slots, and can be a fraction. With 2.4, the client has three slots with
  a probability of 40 %, and otherwise two. It draws again only when a call ends, so asking again
  gains nothing. There is always at least one slot.
- `rate`, unless it is 0, is the calls a second. A token bucket enforces it.

A call that never ends must not keep its slot. So calls are counted in *cohorts*, one for each
interval of the limit's `max_call_ms`, and only the last two cohorts count. With 2 s, a call that
hangs loses its slot after 2 to 4 s. A call inside another call of the same circuit shares that
call's slot, and is in no such cohort.

See "Limit" in docs/internals/protocol.md.
"""

from collections import deque

from .._base.wire import Json, seconds
from .._outcome.failure import TIMEOUT
from .._outcome.verdict import Failure, Kind
from .shared import Shared

_DEFAULT_COHORT_SECONDS = 600
_LARGEST = 2**32 - 1
# A cohort has an entry for each running call that began in one interval. Calls that never end are
# forgotten with their cohort. Unlike a number, a deque changes safely without a lock.
Cohort = deque[None]
# The cohort of a call inside another one. It stays empty: such a call is timed, but does not count.
SHARED_SLOT = Cohort()


class Load:
    """One circuit's running calls. All methods but `begin` and `end` need the client's lock."""

    def __init__(self, shared: Shared) -> None:
        # Seconds: the last success, the last known time limit, and the last call that timed out.
        self.success = self.timeout = self.timed_out = 0.0
        self._shared = shared
        self._limit: Json = {}
        self._young, self._old = Cohort(), Cohort()
        self._cohort_seconds: float = _DEFAULT_COHORT_SECONDS
        self._cohort_began = self._filled_at = shared.now()
        self._tokens = 1.0
        # This random number rounds the limit to whole slots. The end of a call clears it.
        self._rounding: float | None = None

    def follow(self, limit: Json | None, now: float) -> None:
        """Takes over the limit that the cluster has sent. None means that there is no limit."""
        self._advance(now)
        self._limit = limit or {}
        self._cohort_seconds = seconds(self._limit, "max_call_ms") or _DEFAULT_COHORT_SECONDS
        # A shorter interval must not forget the calls that have just begun.
        self._cohort_began = max(self._cohort_began, now - self._cohort_seconds)

    def admits(self, now: float) -> bool:
        """Whether a call passes the three checks. If so, it has taken a token of the bucket."""
        if (rounding := self._rounding) is None:
            rounding = self._rounding = self._shared.random()
        is_full = self._advance(now) >= max(1, int(self._limit.get("running", 0) + rounding))
        if self._shared.random() >= self._limit.get("share", 0) or is_full or self._tokens < 1:
            return False
        self._tokens -= 1
        return True

    def begin(self) -> Cohort:
        """Counts a call as running. Returns its cohort, which `end` needs."""
        (cohort := self._young).append(None)
        return cohort

    def end(self, cohort: Cohort, began: float, kind: Kind, failure: Failure | None = None) -> None:
        """Frees the slot of a call, and remembers the duration of a success or a timeout."""
        if cohort:  # Two threads can end one call at once.
            cohort.pop()
        if cohort is not SHARED_SLOT:
            self._rounding = None
        if kind == "successes":
            took = self.success = self._shared.now() - began
            if took > self.timed_out:  # So the time limit is longer than that call.
                self.timed_out = 0.0
        elif failure and (failure.error_class == TIMEOUT or failure.facts.timeout):
            self.timed_out = self._shared.now() - began

    def state(self, share: float, now: float) -> Json:
        """The load for a report. `share` is the share of successes that the client samples."""
        return {
            "running": self._advance(now),
            "success_us": min(int(self.success * 1e6) + bool(self.success), _LARGEST),
            "timeout_ms": min(round((self.timeout or self.timed_out) * 1000), _LARGEST),
            "share": share,
        }

    def _advance(self, now: float) -> int:
        """Lets the time pass, and returns the running calls."""
        rate = self._limit.get("rate", 0)
        self._tokens = min(2 + rate / 2, self._tokens + rate * (now - self._filled_at)) if rate else 1
        self._filled_at = now
        if (age := now - self._cohort_began) >= self._cohort_seconds:
            self._old, self._young = self._young if age < 2 * self._cohort_seconds else Cohort(), Cohort()
            self._cohort_began = now - age % self._cohort_seconds
        return len(self._young) + len(self._old)

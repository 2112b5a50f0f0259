"""Counts and limits the running calls of an adaptive circuit.

See "Limit" in docs/internals/protocol.md. Only the calls of the current cohort (`young`) and of
the previous one (`old`) take slots.
"""

from collections import deque

from .._base.wire import Json, seconds
from .._outcome.failure import TIMEOUT
from .._outcome.verdict import Failure, Kind
from .shared import Shared

# The length of a cohort while no limit states one.
_DEFAULT_COHORT_SECONDS = 600
_LARGEST = 2**32 - 1
# One element for each running call. Unlike a number, a deque changes safely without a lock.
Cohort = deque[None]
# The marker of inner calls. It stays empty, because they do not count as running.
SHARED_SLOT = Cohort()


class Load:
    """One circuit's running calls. All methods but `begin` and `end` need the client's lock."""

    def __init__(self, shared: Shared) -> None:
        # In seconds: the last success, the last known timeout, and the last call that timed out.
        # That is the guess while no timeout is known.
        self.success = self.timeout = self.timed_out = 0.0
        # If the last call was a stream: the limit on its first item, which replaces `timeout`.
        self._first_item_limit: float | None = None
        self._shared = shared
        self._limit: Json = {}
        self._young, self._old = Cohort(), Cohort()
        self._cohort_seconds: float = _DEFAULT_COHORT_SECONDS
        self._cohort_began = self._filled_at = shared.now()
        self._tokens = 1.0
        # Rounds `running` to whole slots. Only the end of a call draws a new number.
        self._rounding: float | None = None

    def follow(self, limit: Json | None, now: float) -> None:
        self._advance(now)
        self._limit = limit or {}
        self._cohort_seconds = seconds(self._limit, "max_call_ms") or _DEFAULT_COHORT_SECONDS
        # With shorter cohorts, calls that have just begun would lose their slots.
        self._cohort_began = max(self._cohort_began, now - self._cohort_seconds)

    def admits(self, now: float) -> bool:
        """Whether a call passes `share`, `running` and `rate`. If so, it has taken a token."""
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

    def end(
        self,
        cohort: Cohort,
        took: float,
        kind: Kind,
        failure: Failure | None = None,
        first_item_limit: float | None = None,
    ) -> None:
        """Frees the slot of a call, and remembers how long a success or a timeout `took`."""
        self._first_item_limit = first_item_limit
        if cohort:  # Two threads can end one call at once.
            cohort.pop()
        if cohort is not SHARED_SLOT:
            self._rounding = None
        if kind == "successes":
            self.success = took
            if took > self.timed_out:  # So the real timeout is longer than the guess.
                self.timed_out = 0.0
        elif failure and (failure.error_class == TIMEOUT or failure.facts.timeout):
            self.timed_out = took

    def state(self, share: float, now: float) -> Json:
        """The load for a report. `share` is that of the sampling, and not the limit's."""
        timeout = self.timeout if self._first_item_limit is None else self._first_item_limit
        return {
            "running": self._advance(now),
            "success_us": min(int(self.success * 1e6) + bool(self.success), _LARGEST),
            "timeout_ms": min(round((timeout or self.timed_out) * 1000), _LARGEST),
            "share": share,
        }

    def _advance(self, now: float) -> int:
        """Refills the token bucket and ages the cohorts. Returns the number of running calls."""
        rate = self._limit.get("rate", 0)
        self._tokens = min(2 + rate / 2, self._tokens + rate * (now - self._filled_at)) if rate else 1
        self._filled_at = now
        if (age := now - self._cohort_began) >= self._cohort_seconds:
            self._old, self._young = self._young if age < 2 * self._cohort_seconds else Cohort(), Cohort()
            self._cohort_began = now - age % self._cohort_seconds
        return len(self._young) + len(self._old)

"""Counts and limits the running calls of an adaptive circuit.

The cluster protects an overloaded dependency with a *limit* on the calls that each client runs at a
time. Each running call takes one place under that limit, a *slot*. To find the right limit, the
cluster needs each client's *load*: the number of its running calls, the duration of its last
success, and the timeout of its calls.

A limit has three fields, and a call must pass the check of each:

- `share` is the fraction of the calls that pass. With 0.25, a random quarter of them passes.
- `running` is the number of slots, and a call needs a free one. A fraction is rounded at random:
  2.4 gives three slots with a probability of 40 %, and otherwise two. The client rounds anew only
  when a call ends, so a rejected caller gains nothing by trying again at once. There is always at
  least one slot.
- `rate` is the most calls a second, or 0 for any number. A token bucket enforces it: the bucket
  gains `rate` tokens a second, and each call takes one.

A call that never ends must not keep its slot for ever. So the client divides time into intervals,
whose length is the limit's field `max_call_ms`. The running calls that began in one interval are a
*cohort*. Only the current cohort (*young*) and the previous one (*old*) take slots. With intervals
of 2 s, a call that hangs keeps its slot for the rest of its own interval and for the next one, so
for 2 to 4 s.

An *inner* call is one that begins inside another call of the same circuit. It uses the slot of that
outer call, and does not count as running.

See "Limit" in docs/internals/protocol.md.
"""

from collections import deque

from .._base.wire import Json, seconds
from .._outcome.failure import TIMEOUT
from .._outcome.verdict import Failure, Kind
from .shared import Shared

# The length of an interval while no limit states one.
_DEFAULT_COHORT_SECONDS = 600
# The largest number that a field of the load can have in a report.
_LARGEST = 2**32 - 1
# A cohort is a deque with one element for each running call, so its length is the count. Unlike a
# number, a deque changes safely without a lock.
Cohort = deque[None]
# Inner calls get this cohort as a marker. It stays empty, because they do not count as running.
# Their durations are still measured.
SHARED_SLOT = Cohort()


class Load:
    """One circuit's running calls. All methods but `begin` and `end` need the client's lock."""

    def __init__(self, shared: Shared) -> None:
        # In seconds: how long the last success took, the timeout of the last call that had a known
        # one, and how long the last call ran that timed out. `timed_out` is the guess that is
        # reported while no timeout is known.
        self.success = self.timeout = self.timed_out = 0.0
        self._shared = shared
        self._limit: Json = {}
        self._young, self._old = Cohort(), Cohort()
        self._cohort_seconds: float = _DEFAULT_COHORT_SECONDS
        self._cohort_began = self._filled_at = shared.now()
        # `_tokens` is the content of the token bucket, as of the time `_filled_at`.
        self._tokens = 1.0
        # A random number from 0 to 1. It is added to `running` before that is rounded down to whole
        # slots. The end of a call clears it, so that the next call draws a new one.
        self._rounding: float | None = None

    def follow(self, limit: Json | None, now: float) -> None:
        """Takes over the limit that the cluster has sent. None means that there is no limit."""
        self._advance(now)
        self._limit = limit or {}
        self._cohort_seconds = seconds(self._limit, "max_call_ms") or _DEFAULT_COHORT_SECONDS
        # If the new limit has shorter intervals, the young cohort could count as two intervals old.
        # Its calls would then lose their slots, although some have just begun.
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
            if took > self.timed_out:  # So the real timeout is longer than the guess.
                self.timed_out = 0.0
        elif failure and (failure.error_class == TIMEOUT or failure.facts.timeout):
            self.timed_out = self._shared.now() - began

    def state(self, share: float, now: float) -> Json:
        """Returns the load, for a report to the cluster.

        The parameter `share` is unrelated to the limit's field. It is the fraction of its successes
        that the client reports at once.
        """
        return {
            "running": self._advance(now),
            "success_us": min(int(self.success * 1e6) + bool(self.success), _LARGEST),
            "timeout_ms": min(round((self.timeout or self.timed_out) * 1000), _LARGEST),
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

"""Tracks the running calls of a circuit, and applies the concurrency limit to them.

The timers and the count of unanswered calls read the same two sets, so a call registers only once.
See "Limit" in docs/internals/protocol.md.
"""

from math import inf

from .._base.wire import Json, seconds
from .._outcome.failure import TIMEOUT
from .._outcome.verdict import Failure, Kind
from .shared import Shared
from .ticket import Running
from .view import View

# A program can fail to end a call, so one without a timer is forgotten after this many seconds.
_FORGET_SECONDS = 600
# So many first calls mark their context. After those, the first call after each report does, and
# one in `_MARK_EVERY` on average.
_FIRST_MARKED, _MARK_EVERY = 64, 1024
_LARGEST = 2**32 - 1


class Load:
    """All methods but `end` need the client's lock."""

    def __init__(self, shared: Shared) -> None:
        # The calls that take a slot, and the others, such as inner calls. Calls change these
        # ordered sets without the lock, so iterate only over a copy.
        self.slots: dict[Running, None] = {}
        self.others: dict[Running, None] = {}
        # Whether a call has ever found an outer call of this circuit.
        self.nests = False
        self._marked = 0
        # In seconds: the last success, the last known timeout, and the last call that timed out.
        # The last of these is the guess while no timeout is known.
        self.success = self.timeout = self.timed_out = 0.0
        # If the last call was a stream: the limit on its first item, which replaces `timeout`.
        self._first_item_limit: float | None = None
        self._shared = shared
        self._limit: Json = {}
        self._slot_seconds: float = _FORGET_SECONDS
        self._expired_at = self._filled_at = shared.now()
        self._tokens = 1.0
        # Rounds `running` to whole slots. Only the end of a call draws a new number.
        self._rounding: float | None = None

    def follow(self, view: View, now: float) -> None:
        self._refill(now)
        self._limit = view.limit or {}
        self._slot_seconds = seconds(self._limit, "max_call_ms") or _FORGET_SECONDS

    def gap_after_mark(self) -> int:
        """How many calls can follow a marked one without marking their context.

        Marking is expensive, so a healthy circuit does it only often enough to learn if it nests.
        The gap is random, because a fixed one could hit only the inner calls, time after time.
        """
        self._marked += 1
        must_mark = self.nests or self._marked < _FIRST_MARKED
        return 0 if must_mark else int(self._shared.random() * 2 * _MARK_EVERY)

    def admits(self, now: float) -> bool:
        """Whether a call passes `share`, `running` and `rate`. If so, it has taken a token."""
        self._refill(now)
        self.expire(now)
        if (rounding := self._rounding) is None:
            rounding = self._rounding = self._shared.random()
        is_full = len(self.slots) >= max(1, int(self._limit.get("running", 0) + rounding))
        if self._shared.random() >= self._limit.get("share", 0) or is_full or self._tokens < 1:
            return False
        self._tokens -= 1
        return True

    def calls(self) -> list[Running]:
        return list(self.slots.copy() | self.others.copy())

    def end(self, call: Running, took: float, kind: Kind, failure: Failure | None = None) -> None:
        """Removes a call, and remembers how long a success or a timeout `took`."""
        self.slots.pop(call, None)
        self.others.pop(call, None)
        if not call.counts_for_load:
            return
        self._first_item_limit = call.first_item_limit
        if not call.is_inner:
            self._rounding = None
        if kind == "successes":
            self.success = took
            if took > self.timed_out:  # So the real timeout is longer than the guess.
                self.timed_out = 0.0
        elif failure and (failure.error_class == TIMEOUT or failure.facts.timeout):
            self.timed_out = took

    def state(self, share: float, now: float) -> Json:
        """The load for a report. `share` is that of the sampling, and not the limit's."""
        self.expire(now)
        timeout = self.timeout if self._first_item_limit is None else self._first_item_limit
        return {
            "running": len(self.slots),
            "success_us": min(int(self.success * 1e6) + bool(self.success), _LARGEST),
            "timeout_ms": min(round((timeout or self.timed_out) * 1000), _LARGEST),
            "share": share,
        }

    def expire(self, now: float) -> None:
        """Frees the slots of calls that have run for too long. It looks once per `max_call_ms`."""
        if now < self._expired_at + self._slot_seconds:
            return
        self._expired_at = now
        for call in self.calls():
            # A plain call can end at this moment. Whoever removes it from `slots` has won.
            if now - call.began >= self._slot_seconds and self.slots.pop(call, True) is None:
                self.others[call] = None
            if now - call.began >= _FORGET_SECONDS and call.due_at() == inf:
                self.others.pop(call, None)

    def _refill(self, now: float) -> None:
        rate = self._limit.get("rate", 0)
        self._tokens = min(2 + rate / 2, self._tokens + rate * (now - self._filled_at)) if rate else 1
        self._filled_at = now

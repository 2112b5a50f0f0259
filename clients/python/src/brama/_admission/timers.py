"""Counts the calls of one circuit that become slow or time out while they still run.

A call that hangs would otherwise never count. `fail_at` is for code that the client cannot
interrupt. A stall delays both times: see "Stalls" in docs/internals/protocol.md.

A background thread runs `check_all` when the work queue says so. All methods but `add` and
`move` need the client's lock.
"""

from math import inf

from .._base.wire import Key
from .._outcome.failure import TIMEOUT
from .._outcome.verdict import Failure
from .recorder.recorder import Recorder
from .shared import Shared
from .ticket import Running

# The failure of a call that still runs after its timeout.
_OVERDUE = Failure("CallTimeout", TIMEOUT, None)
# If a stall has moved a call's times, its next check is at least this many seconds away.
_RECHECK = 0.01


class Timers:
    def __init__(self, shared: Shared, key: Key, recorder: Recorder) -> None:
        # No watched call becomes slow or times out before this time.
        self.next_at = inf
        self._shared, self._key, self._recorder = shared, key, recorder
        # The watched calls, as an ordered set.
        self._calls: dict[Running, None] = {}

    def add(self, call: Running, slow_at: float, fail_at: float) -> None:
        call.slow_at, call.fail_at, call.timed = slow_at, fail_at, True
        self._calls[call] = None
        if fail_at < self.next_at or slow_at < self.next_at:
            with self._shared.lock:
                self.next_at = min(self.next_at, slow_at, fail_at)
                self._shared.work_queue.check(self._key, self.next_at)

    def move(self, call: Running, slow_at: float, fail_at: float, is_unread: bool = False) -> None:
        """Replaces the times of a stream when a wait for an item begins or ends."""
        if call.timed or slow_at < inf or fail_at < inf:
            with self._shared.lock:
                self.remove(call)
                call.slow_at = call.fail_at = inf
                call.is_unread = is_unread
                if not call.counted and min(slow_at, fail_at) < inf:
                    self.add(call, inf if call.was_slow else slow_at, fail_at)

    def remove(self, call: Running) -> None:
        self._calls.pop(call, None)

    def check_all(self, now: float) -> None:
        # From here on, `add` takes the lock. So it schedules a call that the copy lacks.
        self.next_at = inf
        times = [self.check(call, now) for call in self._calls.copy()]
        self.next_at = min([self.next_at, *times])

    def check(self, call: Running, now: float) -> float:
        """Counts the call if it has become slow or timed out. Returns when to check it again."""
        if now < (at := min(call.slow_at, call.fail_at)):
            return at
        stalled = call.stalled(self._shared.stalls, now)
        if now - stalled >= call.slow_at:
            call.slow_at = inf
            self._recorder.count_slow(call, now)
        if now - stalled >= call.fail_at:
            call.slow_at = call.fail_at = inf
            if call.is_unread:
                call.stop_running()
                self._recorder.count_end(call, "successes", None, self._shared.random(), now)
            else:
                self._recorder.count_end(call, "failures", _OVERDUE, self._shared.random(), now)
        if (at := min(call.slow_at, call.fail_at)) == inf:
            self.remove(call)
        return max(at + stalled, now + _RECHECK)

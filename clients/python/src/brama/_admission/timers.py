"""Counts the calls of one circuit that become slow or time out while they still run.

A call that hangs would otherwise never count. `fail_at` is for code that the client cannot
interrupt. A stall delays both times: see "Stalls" in docs/internals/protocol.md.

A background thread runs `check_all` when the work queue says so. It and `check` need the client's
lock.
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
        self._load = recorder.load

    def schedule(self, at: float) -> None:
        """Asks for a check at this time. The call must be in a set of `Load` already."""
        with self._shared.lock:
            if at < self.next_at:
                self.next_at = at
                self._shared.work_queue.check(self._key, at)

    def move(self, call: Running, slow_at: float, fail_at: float, is_unread: bool = False) -> None:
        """Replaces the times of a call, as when a stream begins or ends a wait for an item."""
        if slow_at == fail_at == call.slow_at == call.fail_at == inf:
            return
        with self._shared.lock:
            if not (call.counted or call.ended):
                call.slow_at, call.fail_at = inf if call.was_slow else slow_at, fail_at
                call.is_unread = is_unread
                if call.due_at() < inf and call not in self._load.slots:
                    self._load.others[call] = None
                self.schedule(call.due_at())

    def check_all(self, now: float) -> None:
        # From here on, each new call asks for a check. That covers the calls that the copy lacks.
        self.next_at = inf
        times = [self.check(call, now) for call in self._load.calls() if not call.counted]
        self.next_at = min([self.next_at, *times])

    def check(self, call: Running, now: float) -> float:
        """Counts the call if it has become slow or timed out. Returns when to check it again."""
        if now < (at := call.due_at()):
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
        return max(call.due_at() + stalled, now + _RECHECK)

"""Counts the calls of one circuit that become slow or time out while they still run.

A call that hangs would otherwise never count, although it is the clearest sign of trouble. So the
client watches two times of a running call:

- At `slow_at`, the call has passed the policy's `slow_call_duration`, and counts as *slow*.
- At `fail_at`, it has passed its timeout, and counts as a failure. This is for code that the client
  cannot interrupt, such as a blocking function. The code keeps running.

A *stall* is a time in which the process did not run, as in a long garbage collection. It is not the
dependency's fault, so its length is added to both times. For example, `slow_call_duration` is 1 s,
and the process stalls for 0.4 s during a call. That call becomes slow after 1 + 0.4 = 1.4 s.

`Timers` has no thread of its own. Through `work_queue`, it asks a background thread of the client
to have `check_all` called at the next such time. All methods need the lock of the client.
"""

from math import inf

from .._base.wire import Key
from .._outcome.failure import TIMEOUT
from .._outcome.verdict import Failure
from .recorder import Recorder
from .shared import Shared
from .ticket import Running

# The failure of a call that still runs after its timeout.
_OVERDUE = Failure("CallTimeout", TIMEOUT, None)
# If a stall has moved a call's times, its next check is at least this many seconds away.
_RECHECK = 0.01


class Timers:
    def __init__(self, shared: Shared, key: Key, recorder: Recorder) -> None:
        """`key` names the circuit. `recorder` counts its outcomes for the cluster."""
        # No watched call becomes slow or times out before this time.
        self.next_at = inf
        self._shared, self._key, self._recorder = shared, key, recorder
        # The watched calls, as an ordered set.
        self._calls: dict[Running, None] = {}

    def add(self, call: Running) -> None:
        self._calls[call], call.timed = None, True
        if (at := min(call.slow_at, call.fail_at)) < self.next_at:
            self.next_at = at
            self._shared.work_queue.check(self._key, at)

    def remove(self, call: Running) -> None:
        self._calls.pop(call, None)

    def check_all(self, now: float) -> None:
        self.next_at = min([self.check(call, now) for call in list(self._calls)], default=inf)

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
            self._recorder.count_end(call, "failures", _OVERDUE, self._shared.random(), now)
        if (at := min(call.slow_at, call.fail_at)) == inf:
            self.remove(call)
        return max(at + stalled, now + _RECHECK)

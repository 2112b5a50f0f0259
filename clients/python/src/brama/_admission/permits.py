"""Keeps a permit of the cluster until a call takes it.

A half-open circuit admits only a few calls of the whole fleet, the *probes*, which test the
dependency. For each probe, a client must ask the cluster for a *permit*. The answer that admits a
call is a *grant*, and has the form of a ticket. It has no permit if the call is no probe, for
example because the circuit has closed meanwhile.

The answer can come after its caller has left. For example, a call with a deadline of 200 ms waits
for only 50 ms, and the cluster needs 80 ms. Such a program would never probe. So the client keeps a
grant for one second, and the next call takes it. If no call comes, the client gives the permit
back, so that another client can probe.

All methods need the lock of the client. See "Probes" in docs/internals/protocol.md.
"""

from math import inf

from .._base.wire import Key
from .recorder import Recorder
from .shared import Shared
from .ticket import Ticket

# A caller with a short deadline leaves before its permit comes. The client keeps the permit so
# long for the next call.
_KEEP_SECONDS = 1


class Permits:
    def __init__(self, shared: Shared, key: Key, recorder: Recorder) -> None:
        # Until this time, the client asks for no permit.
        self.ask_at = -inf
        # When the kept grant is given back. `Gate.check` does that.
        self.return_at = inf
        self._shared, self._key, self._recorder = shared, key, recorder
        self._grant: Ticket | None = None

    def keep(self, grant: Ticket, now: float) -> None:
        """Keeps a grant for the next call, in place of an earlier one."""
        self.give_back(now)
        self._grant, self.return_at = grant, now + _KEEP_SECONDS
        self._shared.work_queue.check(self._key, self.return_at)

    def take(self) -> Ticket | None:
        grant, self._grant, self.return_at = self._grant, None, inf
        return grant

    def give_back(self, now: float) -> None:
        """Drops the kept grant. Its permit goes back in the report of an ignored call."""
        if (grant := self.take()) and grant.permit:
            self._recorder.return_permit(grant, now)

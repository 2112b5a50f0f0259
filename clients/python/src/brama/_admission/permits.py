"""Keeps a permit of the cluster until a call takes it.

A half-open circuit admits only a few calls of the whole fleet, the *probes*, which test the
dependency. For each probe, a client must ask the cluster for a permission, the *permit*. If the
cluster lets the call run, its answer is a *grant*. A grant is stored as a `Ticket`, the record that
each admitted call gets. It usually contains a permit. It has none if the call may run as an
ordinary call, for example because the circuit has closed meanwhile.

The answer can come after its caller has left. A call waits for a permit for at most a quarter of
its time, so a call that has 200 ms waits for 50 ms. If the cluster needs 80 ms, such a program
would never probe. So the client keeps a grant for one second, and the next call takes it. If no
call comes, the client gives the permit back, so that another client can probe.

All methods need the lock of the client. See "Probes" in docs/internals/protocol.md.
"""

from math import inf

from .._base.wire import Key
from .recorder import Recorder
from .shared import Shared
from .ticket import Ticket

# For this many seconds, a grant waits for a call.
_KEEP_SECONDS = 1


class Permits:
    def __init__(self, shared: Shared, key: Key, recorder: Recorder) -> None:
        """`key` names the circuit. `recorder` reports unused permits to the cluster."""
        # Until this time, the client asks for no permit.
        self.ask_at = -inf
        # When the kept grant is given back. `keep` asks a background thread to do that in time.
        self.return_at = inf
        self._shared, self._key, self._recorder = shared, key, recorder
        self._grant: Ticket | None = None

    def keep(self, grant: Ticket, now: float) -> None:
        """Keeps a grant for the next call, in place of an earlier one."""
        self.give_back(now)
        self._grant, self.return_at = grant, now + _KEEP_SECONDS
        self._shared.work_queue.check(self._key, self.return_at)

    def take(self) -> Ticket | None:
        """Removes the kept grant, for a call that wants to run."""
        grant, self._grant, self.return_at = self._grant, None, inf
        return grant

    def give_back(self, now: float) -> None:
        """Drops the kept grant, and returns its permit to the cluster.

        The protocol has no request for that. The client reports the probe as ignored instead.
        """
        if (grant := self.take()) and grant.permit:
            self._recorder.return_permit(grant, now)

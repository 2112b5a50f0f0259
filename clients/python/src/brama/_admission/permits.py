"""Keeps the cluster's permission to probe a half-open circuit until a call uses it.

If the circuit has closed meanwhile, the grant has no permit, and the call runs as an ordinary one.
See "Probes" in docs/internals/protocol.md. Needs the client's lock.
"""

from math import inf

from .._base.wire import Key
from .recorder.recorder import Recorder
from .shared import Shared
from .ticket import Ticket

# For this many seconds, a grant waits for a call.
_KEEP_SECONDS = 1


class Permits:
    def __init__(self, shared: Shared, key: Key, recorder: Recorder) -> None:
        # Until this time, the client asks for no permit.
        self.ask_at = -inf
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
        """Drops the kept grant. The protocol returns a permit by a report of an ignored probe."""
        if (grant := self.take()) and grant.permit:
            self._recorder.return_permit(grant, now)

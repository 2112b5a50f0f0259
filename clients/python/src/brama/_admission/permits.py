"""The permit of one circuit between the node and a call: "Probes" in docs/internals/protocol.md.

All methods need the lock of the client.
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
        self.return_at = inf
        self._shared, self._key, self._recorder = shared, key, recorder
        self._grant: Ticket | None = None

    def keep(self, grant: Ticket, now: float) -> None:
        self.give_back(now)
        self._grant, self.return_at = grant, now + _KEEP_SECONDS
        self._shared.work_queue.check(self._key, self.return_at)

    def take(self) -> Ticket | None:
        grant, self._grant, self.return_at = self._grant, None, inf
        return grant

    def give_back(self, now: float) -> None:
        if (grant := self.take()) and grant.permit:
            self._recorder.return_permit(grant, now)

"""Decides whether a stream counts as a success before its end.

While streams work, they are judged by their first item, so that old streams hide no outage. While
they break, they are judged by their end, so that first items do not separate their failures. See
"Streamed calls" in docs/internals/protocol.md. Needs the client's lock.
"""

from ..shared import Shared
from ..state import State
from ..ticket import Running

# The bounds of the seconds for which a probe must flow.
_SHORTEST_FLOW, _LONGEST_FLOW = 3, 30


class Streams:
    def __init__(self, shared: Shared, state: State) -> None:
        self._shared, self._state = shared, state
        # The most seconds after which a stream has broken since the last success, or None.
        self.longest_break: float | None = None

    def count_by_first_item(self) -> bool:
        # A rate needs exactly one outcome of each call.
        is_wanted = (
            not self._state.view.offline.rate if self._shared.standalone else self._state.report.first_items
        )
        return is_wanted and self.longest_break is None

    def counts_item(self, call: Running, now: float) -> bool:
        """Notes an item, and returns whether the stream must be counted now."""
        can_count = not (call.counted or call.was_slow)
        if call.first_item_at is None:
            call.first_item_at = now
            return can_count and not call.ticket.probe and self.count_by_first_item()
        flow = min(max(_SHORTEST_FLOW, 2 * (self.longest_break or 0)), _LONGEST_FLOW)
        if has_flowed := can_count and now - call.first_item_at >= flow:
            self.longest_break = None
        return has_flowed

"""Follows the reader of a stream: a generator, an iterator, a body, or a block with `item()`.

A stream is either waiting for an item, or paused while its reader works. Time limits and the
latency count only the waits. See "Streamed calls" in docs/internals/protocol.md.
"""

import sys
from collections.abc import Awaitable, Callable
from math import inf
from typing import Any

from .._base.loops import visible_deadline
from .._outcome.verdict import Kind
from .attempt import Attempt
from .parts import Owner, await_part, run_part

# A response that nobody reads for this many seconds is a success, so that it keeps no slot.
_UNREAD_SECONDS = 1
# The same for a probe whose reader has stopped after an item, so that it keeps no permit.
_UNREAD_PROBE_SECONDS = 3


class Stream(Owner):
    # The bytes of a body, if its headers state them.
    length: int | None = None
    # Keeps another owner of the call from ending it while this stream is read.
    earlier_owner: Owner | None = None
    _has_response = _has_item = _is_waiting = _awaits = False

    def __init__(self, attempt: Attempt, kind: Kind = "ignored") -> None:
        super().__init__(attempt, kind)
        attempt.stream_timeout = attempt.stream_timeout or attempt.rules.stream_timeout
        attempt.is_stream = True

    def hand_over(self) -> None:
        """Gives an open stream to its reader. If that never reads it, the call is a success."""
        self._kind, self._has_response = "successes", True
        self.pause()

    def resume(self, awaits: bool) -> None:
        """Begins a wait for an item."""
        attempt, gate = self.attempt, self.attempt.gate
        now, self._is_waiting, self._awaits = gate.shared.now(), True, awaits
        attempt.reader_seconds += max(now - attempt.paused_at, 0)
        attempt.paused_at = slow_at = inf
        if self._has_item:
            start = attempt.wait_began = now
        else:
            start = attempt.began + attempt.reader_seconds
            slow_at = start + (gate.state.view.slow or inf)
            limit = min(attempt.timeout or inf, attempt.stream_timeout or inf, visible_deadline())
            attempt.first_item_limit = limit if limit < inf else 0
        attempt.item_due = start + (attempt.stream_timeout or inf)
        # A wait that can be cancelled fails by `Attempt.limit`, with an exception for the reader.
        gate.timers.move(attempt, slow_at, inf if awaits else attempt.deadline())

    def pause(self, has_item: bool = False) -> None:
        """Ends a wait. The time until `resume` is the reader's own."""
        attempt, gate = self.attempt, self.attempt.gate
        if (now := gate.shared.now()) >= gate.timers.next_at:
            with gate.shared.lock:
                gate.check(now)
        self._is_waiting, attempt.paused_at, attempt.item_due = False, now, inf
        if has_item:
            self._has_item, attempt.wait_began, attempt.waited = True, inf, 0
            attempt.note_item()
        if not self._has_response or (self._has_item and not attempt.ticket.probe):
            gate.timers.move(attempt, inf, inf)
        else:
            seconds = _UNREAD_PROBE_SECONDS if self._has_item else _UNREAD_SECONDS
            gate.timers.move(attempt, inf, now + seconds, is_unread=True)

    def note_item(self, item: Any = None) -> None:
        """Ends a wait with an item. Raises `CallTimeout` if a thread has waited for too long."""
        attempt = self.attempt
        if not self._awaits and attempt.gate.shared.now() > attempt.item_due:
            attempt.raised(error := attempt.timed_out())
            raise error
        # Most bodies arrive in one piece. As ordinary calls, they can take the fast paths.
        if not self._has_item and self.length is not None and len(item) >= self.length:
            attempt.succeed()
        else:
            self.pause(has_item=True)

    def read[T](self, work: Callable[[], T], after: Callable[[T], object] | None = None) -> T:
        """Waits for an item. If the result of `work` is no item, `after` must end the wait."""
        if self._is_waiting or self.attempt.ended:  # One way to read can use another.
            return work()
        self.resume(awaits=False)
        result: T = run_part(self.attempt, work)
        (after or self.note_item)(result)
        return result

    async def read_async[T](
        self, start: Callable[[], Awaitable[T]], after: Callable[[T], object] | None = None
    ) -> T:
        if self._is_waiting or self.attempt.ended:
            return await start()
        self.attempt.join_task()
        self.resume(awaits=True)
        result: T = await await_part(self.attempt, start)
        (after or self.note_item)(result)
        return result

    def close(self) -> None:
        """The reader has had all that it wants, unless a failing read closes its own stream."""
        if not (self._is_waiting and sys.exception()):
            self.attempt.succeed()

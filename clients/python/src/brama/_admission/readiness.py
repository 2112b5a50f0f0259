"""When this process should try its next call: "Readiness" in docs/internals/protocol.md.

A consumer of a queue pauses while its calls would be rejected. Only a call can show that the
dependency is back, so each pause ends without one: by a timer, or by a view.

The answer follows the list in `decide`, but takes nothing and counts nothing. Where the circuit
admits only some calls, the process cannot know which, so its last rejection decides.

All methods need the lock of the client.
"""

from collections.abc import Callable
from math import inf

from .registration import Registration
from .shared import Shared
from .state import State

# The bounds of a backoff. They also stand for a time that has passed, and for one without an end.
_SHORTEST, _LONGEST = 0.5, 5.0
# While the settings reject all calls of a client that is offline.
_OFFLINE_SECONDS = 1.0


class Readiness:
    def __init__(self, shared: Shared, state: State, registration: Registration) -> None:
        # They are not among the gate's waiters, which are calls and can ask for a permit.
        self.waiters: set[Callable[[], None]] = set()
        self._shared, self._state, self._registration = shared, state, registration
        self._backoff_end = -inf
        self._backoff_cause: object = None

    def ready_in(self, watched: bool, now: float) -> float:
        """Seconds, which are finite. `watched` says whether views come without a call."""
        if (seconds := self._known_seconds(watched, now)) is not None:
            return seconds if seconds < inf else _LONGEST
        return max(self._backoff_end - now, 0.0) if self._backoff_cause == self._cause() else 0.0

    def goes_offline_in(self, now: float) -> float:
        """The answer can change after so many seconds, although no news arrives."""
        times = (self._state.offline_at, self._state.unanswered_at)
        return min((at - now for at in times if at > now), default=inf)

    def on_rejection(self, retry_after: float, watched: bool, now: float) -> None:
        if self._known_seconds(watched, now) is None:
            self._backoff_end = now + min(max(retry_after, _SHORTEST), _LONGEST)
            self._backoff_cause = self._cause()

    def on_change(self) -> None:
        # A backoff must not apply again if its cause returns.
        if self._backoff_cause and self._backoff_cause != self._cause():
            self._backoff_cause = None
        for wake in tuple(self.waiters):
            wake()

    def _known_seconds(self, watched: bool, now: float) -> float | None:
        """The answer, or None if the backoff gives it."""
        state, shared = self._state, self._shared
        if self._would_await_view(now):
            return 0.0
        needs_call = not (watched or shared.alone)
        if breaker := state.offline_breaker(now):
            # Only a call repeats a request for a permit that got no answer.
            if needs_call or state.unanswered_at <= now < state.offline_at:
                return None
            if (choice := state.offline_choice()) == "reject":
                return _OFFLINE_SECONDS
            if choice == "allow" or breaker.state == "closed":
                return 0.0
            return breaker.retry_at - now if breaker.state == "open" and now < breaker.retry_at else None
        view = state.view
        if state.hold or (view.admit == "all" and not view.down):
            return 0.0
        if view.admit != "none" or needs_call:
            return None
        until = view.mode_until or view.retry_at
        return until - now if now < until else _SHORTEST

    def _would_await_view(self, now: float) -> bool:
        state, registration = self._state, self._registration
        if now >= state.offline_at or self._shared.nodes.down:
            return False
        if (asked_at := registration.asked_at) is None:
            return state.view.missing and registration.can_register(now)
        return now < asked_at + self._shared.settings.acquire_timeout

    def _cause(self) -> object:
        """Each generation has its own `probes`, and so has each state of an offline breaker."""
        state, view = self._state, self._state.view
        if state.breaker:
            return state.breaker.probes
        return state.probes, view.admit, view.down, bool(view.mode_until)

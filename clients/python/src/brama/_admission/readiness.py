"""Tells a queue consumer when to try its next call.

A consumer pauses while its calls would be rejected. Only a call can show that the dependency is
back, so every pause ends by itself. See "Readiness" in docs/internals/protocol.md. Needs the
client's lock.
"""

from collections.abc import Callable
from math import inf

from .registration import Registration
from .shared import Shared
from .state import State

# The shortest and the longest backoff, in seconds. The shortest is also the pause if the open
# period has passed but the view still says open. The longest is also the pause that is stated if
# the real one has no end.
_SHORTEST, _LONGEST = 0.5, 5.0
# The pause of an offline client whose setting `on_unreachable` rejects all calls.
_OFFLINE_SECONDS = 1.0


class Readiness:
    def __init__(self, shared: Shared, state: State, registration: Registration) -> None:
        # The functions that wake the consumers which wait until the circuit is ready.
        self.waiters: set[Callable[[], None]] = set()
        self._shared, self._state, self._registration = shared, state, registration
        self._backoff_end = -inf
        # What `_cause` returned when the backoff began.
        self._backoff_cause: object = None

    def ready_in(self, watched: bool, now: float) -> float:
        """The seconds until the circuit is ready, or 0. The result is never infinite.

        `watched` says whether new views arrive even if the program makes no call.
        """
        if (seconds := self._known_seconds(watched, now)) is not None:
            return seconds if seconds < inf else _LONGEST
        return max(self._backoff_end - now, 0.0) if self._backoff_cause == self._cause() else 0.0

    def goes_offline_in(self, now: float) -> float:
        """The seconds until the circuit goes offline, which can change what `ready_in` says."""
        times = (self._state.offline_at, self._state.unanswered_at)
        return min((at - now for at in times if at > now), default=inf)

    def on_rejection(self, retry_after: float, watched: bool, now: float) -> None:
        """Begins the backoff after a rejection, if the circuit is one that admits a few calls."""
        if self._known_seconds(watched, now) is None:
            self._backoff_end = now + min(max(retry_after, _SHORTEST), _LONGEST)
            self._backoff_cause = self._cause()

    def on_change(self) -> None:
        # Otherwise the backoff would apply again if its cause came back, as with a second stop.
        if self._backoff_cause and self._backoff_cause != self._cause():
            self._backoff_cause = None
        for wake in tuple(self.waiters):
            wake()

    def _known_seconds(self, watched: bool, now: float) -> float | None:
        """Returns the pause in seconds, or None if only a call can tell, so the backoff applies.

        It makes the same checks as the admission of a call, but admits and counts nothing.
        """
        state, shared = self._state, self._shared
        if self._would_await_view(now):
            return 0.0
        needs_call = not (watched or shared.alone)
        if breaker := state.offline_breaker(now):
            # Only a call makes the client ask the cluster again.
            if needs_call or state.unanswered_at <= now < state.offline_at:
                return None
            if (choice := state.offline_choice()) == "reject":
                return _OFFLINE_SECONDS
            if choice == "allow" or breaker.state == "closed":
                return 0.0
            return breaker.retry_at - now if breaker.state == "open" and now < breaker.retry_at else None
        view = state.view
        # During a hold, a call waits and is not rejected at once.
        if state.hold or (view.admit == "all" and not view.down):
            return 0.0
        if view.admit != "none" or needs_call:
            return None
        until = view.mode_until or view.retry_at
        return until - now if now < until else _SHORTEST

    def _would_await_view(self, now: float) -> bool:
        """Whether the next call would wait for a view. Such a circuit counts as ready."""
        state, registration = self._state, self._registration
        if now >= state.offline_at or self._shared.nodes.down:
            return False
        if (asked_at := registration.asked_at) is None:
            return state.view.missing and registration.can_register(now)
        return now < asked_at + self._shared.settings.acquire_timeout

    def _cause(self) -> object:
        """A value that is equal while the cause of a backoff lasts. Each state has its `probes`."""
        state, view = self._state, self._state.view
        if state.breaker:
            return state.breaker.probes
        return state.probes, view.admit, view.down, bool(view.mode_until)

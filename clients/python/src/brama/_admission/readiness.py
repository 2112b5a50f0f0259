"""Says when this process should try its next call.

A consumer of a queue pauses while its calls would be rejected. It cannot wait for the circuit to
close: only a call shows that the dependency is back, and a fleet that waits makes none. So each
pause ends without a call, and the circuit is then *ready*.

An open circuit rejects all calls, so its pause is the rest of the open period. If it opened 20 s
ago for 60 s, the answer is 40 s.

A half-open circuit admits a few calls. So does a *stop*, in which an adaptive circuit lets only a
trickle of calls through. The process cannot know which calls pass. So such a circuit is ready until
it rejects a call. That rejection begins a pause of 0.5 to 5 s, the *backoff*, which ends early if
its cause ends. The backoff delays no admission.

The answer follows the checks in `decide`, but admits nothing and counts nothing.

Terms:

- A *view* is the cluster's message about one circuit: whether to admit calls, and when to report
  them.
- A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
  cluster's permission for one probe.
- A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
  enough to open the circuit.
- The *offline breaker* is a circuit breaker in this process. It decides while the cluster cannot,
  and during a suspension, in which the cluster stops this client alone.
- A *generation* is a number that rises with each change of the circuit's state. A call belongs to
  the generation that has admitted it, and only calls of the current one can change the state.

All methods need the lock of the client. See "Readiness" in docs/internals/protocol.md.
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
        # The functions that wake those who wait for readiness. The gate has other waiters, which
        # are calls and can ask for a permit.
        self.waiters: set[Callable[[], None]] = set()
        self._shared, self._state, self._registration = shared, state, registration
        self._backoff_end = -inf
        self._backoff_cause: object = None

    def ready_in(self, watched: bool, now: float) -> float:
        """The seconds until the circuit is ready, or 0. The result is never infinite.

        `watched` says whether new views arrive even if the program makes no call.
        """
        if (seconds := self._known_seconds(watched, now)) is not None:
            return seconds if seconds < inf else _LONGEST
        return max(self._backoff_end - now, 0.0) if self._backoff_cause == self._cause() else 0.0

    def goes_offline_in(self, now: float) -> float:
        """The seconds until the client decides alone, which can change the answer of `ready_in`."""
        times = (self._state.offline_at, self._state.unanswered_at)
        return min((at - now for at in times if at > now), default=inf)

    def on_rejection(self, retry_after: float, watched: bool, now: float) -> None:
        """Begins the backoff, if the client could not know that this call would be rejected."""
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
        """The pause. None means that only a call can tell, so that the backoff applies."""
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
        """A value that stays equal for as long as the cause of a backoff lasts.

        `probes` serves as an identity: each generation has its own, and so has each state of an
        offline breaker.
        """
        state, view = self._state, self._state.view
        if state.breaker:
            return state.breaker.probes
        return state.probes, view.admit, view.down, bool(view.mode_until)

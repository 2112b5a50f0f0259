"""Says when this process should try its next call.

A consumer of a queue should take no messages while its calls would be rejected. But it cannot wait
for the circuit to close. Only a call shows that the dependency is back, and if all consumers wait,
nobody makes that call. So this module gives the consumer a *pause* that ends by itself. When no
pause is left, the circuit is *ready*. There are three cases:

- The circuit is healthy, or only limits an overload. It is ready.
- The circuit is open, and rejects all calls. The pause is the rest of the open period. If the
  circuit opened 20 s ago for 60 s, the pause is 60 - 20 = 40 s.
- The circuit admits only a few calls, and the process cannot know which. That is so while it is
  half-open, and during a stop. Such a circuit is ready until it rejects a call. The rejection
  begins a pause, the *backoff*. The backoff lasts for the rejection's time to retry, but at least
  0.5 s and at most 5 s. It ends early if the circuit's state changes or the stop ends.

A pause is only advice. A call that the program makes during a pause is decided as usual.

Terms:

- A *view* is the cluster's message about one circuit. It tells the client whether to admit calls,
  and when to report their outcomes.
- A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
  cluster's permission for one probe.
- A *hold* begins when this client alone has had enough failures in a row to open the circuit. New
  calls then wait until the cluster has answered the report of these failures.
- The *offline breaker* is an ordinary circuit breaker in this process. It decides about calls while
  the cluster cannot. It also decides during a *suspension*, which is the cluster's order that this
  client alone rejects its calls, because only they fail.
- A *generation* is a number that the cluster raises with each change of the circuit's state. A call
  keeps the generation in which it was admitted. Only calls of the current generation can change the
  state.
- A *stop* is an adaptive circuit's answer to an outage. The circuit stays closed, but admits only a
  trickle of calls.
- A *mode* is an operator's order that overrules the policy, such as `forced_open`.
- A client is *offline* when it has had no working cluster for some time, by default 3 s. A single
  circuit is also offline when its requests for permits have had no answer for that time.
- A circuit is *missing* while the cluster does not have it. A client *registers* the circuit to
  create it there.

All methods need the lock of the client. See "Readiness" in docs/internals/protocol.md.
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
        """Handles a change of the circuit, and wakes the consumers that wait."""
        # Forget a backoff whose cause has ended. Otherwise it would apply again if the same cause
        # came back, as with a second stop.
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
            # In these two cases, only a call makes the client ask the cluster again: no thread
            # fetches views, or the requests for permits get no answer.
            if needs_call or state.unanswered_at <= now < state.offline_at:
                return None
            if (choice := state.offline_choice()) == "reject":
                return _OFFLINE_SECONDS
            if choice == "allow" or breaker.state == "closed":
                return 0.0
            return breaker.retry_at - now if breaker.state == "open" and now < breaker.retry_at else None
        view = state.view
        # During a hold, a call waits and is not rejected at once. `down` marks a stop.
        if state.hold or (view.admit == "all" and not view.down):
            return 0.0
        # `admit` is "all" during a stop, "ask" while half-open, and "none" while open.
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
        """Returns a value that stays equal for as long as the cause of a backoff lasts.

        The object `probes` is used only for its identity. The client makes a new one for each
        generation, and for each change of the offline breaker's state.
        """
        state, view = self._state, self._state.view
        if state.breaker:
            return state.breaker.probes
        return state.probes, view.admit, view.down, bool(view.mode_until)

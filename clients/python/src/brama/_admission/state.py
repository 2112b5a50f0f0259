"""Tracks what currently decides about a circuit's calls.

Normally that is the cluster's view. A hold, the offline breaker, or the last known mode from a node
without a quorum can take its place. See "Offline breaker" and "Last known mode" in
docs/internals/protocol.md. Needs the client's lock.
"""

from dataclasses import dataclass
from math import inf

from .._base.wire import Json, seconds
from .late_rounds import LateRounds
from .offline_breaker import OfflineBreaker
from .probes import Probes
from .retry_delay import RetryDelay
from .shadow_breaker import ShadowBreaker
from .shared import Shared
from .ticket import Ticket
from .view import Reporting, View


@dataclass(slots=True)
class Run:
    """Consecutive failures of this process that count for one rule of the policy."""

    began: float
    failures: int = 0
    unsampled: int = 0


@dataclass(slots=True)
class Hold:
    """A hold. If it still lasts at the time `until`, an open offline breaker takes over."""

    until: float
    reason: str
    # Whether the failures have been sent, so that the next answer ends the hold.
    sent: bool = False


class State:
    def __init__(self, shared: Shared, name: Json, view: View) -> None:
        # `_trusted` is the last view with a quorum. Calls obey `view`, which can be a copy of it
        # with a last known mode.
        self.view = self._trusted = view
        # The newest view from a node without a quorum, if it is newer than `_trusted`.
        self.last_known_mode: View | None = None
        # The `last_known_mode` that the client obeys, or None.
        self._obeyed: View | None = None
        self.report = Reporting({})
        # Whether `report` came on a stream.
        self.streamed = False
        # The ticket of the ordinary calls of the current generation.
        self.ticket = Ticket(None, "")
        # This lasts across generations, while `probes` is made anew for each.
        self._late_rounds = LateRounds()
        self.probes = Probes(self._late_rounds)
        self.retry_delay = RetryDelay()
        # From this time on, the client is offline. It is infinite while a node works.
        self.offline_at = -inf if shared.alone else inf
        # When this circuit alone goes offline, because its requests for permits get no answer.
        self.unanswered_at = inf
        self.breaker: OfflineBreaker | None = None
        self.shadow_breaker = ShadowBreaker()
        # The keys are those of `View.rule_of`.
        self.runs: dict[str, Run] = {}
        self.hold: Hold | None = None
        self.suspended = False
        # The cluster's explanation of the suspension, if it has given one.
        self.suspension_message: str | None = None
        # The revision of the last suspension, so that each is obeyed once.
        self.last_suspension = 0
        self._shared, self._name = shared, name

    def is_current(self, ticket: Ticket) -> bool:
        """Whether the ticket is that of an ordinary call of the current generation."""
        current = self.ticket
        same = ticket.generation == current.generation and ticket.cluster == current.cluster
        return same and not ticket.permit

    def is_offline(self, now: float) -> bool:
        """Whether the client or this circuit is offline, and no mode applies."""
        return (now >= self.offline_at or now >= self.unanswered_at) and now >= self.view.mode_until

    def offline_choice(self) -> str:
        """What decides in place of the view: "local" (the offline breaker), "allow" or "reject"."""
        alone = self.suspended or self._shared.alone
        return "local" if alone else self._shared.settings.on_unreachable

    def offline_breaker(self, now: float) -> OfflineBreaker | None:
        """Returns the offline breaker if it decides now. Creates or drops it as needed."""
        if self.last_known_mode and now >= self.offline_at:
            self.obey_newest_mode(now)
        view, hold = self.view, self.hold
        lacks_view = (view.missing or view.only_mode) and now >= view.mode_until
        if not (lacks_view or self.is_offline(now) or self.suspended or (hold and now >= hold.until)):
            self.breaker = None
        elif not self.breaker:
            self.breaker = OfflineBreaker(self._on_offline_change, self._late_rounds)
            if hold:
                self.breaker.inherit(
                    hold.reason, self.shadow_breaker.retry_at(view.offline, min(now, hold.until))
                )
            elif view.admit in ("none", "ask") and not view.mode_until:
                self.breaker.inherit(view.reason, view.retry_at if view.admit == "none" else now)
        return self.breaker

    def _on_offline_change(self, previous: str, state: str, reason: str | None) -> None:
        self._on_new_state(state)
        self._shared.announce(self._name, previous, state, reason)

    def _on_new_state(self, state: str) -> None:
        if state != "half_open":
            self.retry_delay = RetryDelay()
        if state == "closed":
            self._late_rounds.reset()

    def name_at(self, now: float) -> str:
        """The state that calls obey: "closed", "open" or "half_open"."""
        breaker = self.offline_breaker(now)
        return breaker.state_at(now) if breaker else self.view.state

    def end_hold(self) -> None:
        self.hold = None
        self.runs.clear()

    def replace_view(self, view: View) -> bool:
        """Stores a view from a node with a quorum. Returns whether its generation is new."""
        ticket = Ticket(view.generation, "" if view.missing else self._shared.cluster)
        if renewed := not self.is_current(ticket):
            self.ticket, self.probes = ticket, Probes(self._late_rounds)
            self._on_new_state(view.state)
            if view.admit == "all":
                self.shadow_breaker.close()
        # A new generation or a mode is a newer decision than all that this client has made itself.
        if renewed or view.mode_until:
            self.end_hold()
            self.breaker, self.suspended, self.unanswered_at = None, False, inf
        self.view = self._trusted = view
        # If the last known mode that the client obeys is still newer, apply it to this view too.
        if not self.confirm_view(view.revision) and self._obeyed:
            self._obeyed = None
            self.obey_newest_mode(self._shared.now())
        return renewed

    def note_mode(self, view: View, now: float) -> None:
        """Remembers a view without a quorum, if it is the newest one."""
        if view.revision > (self.last_known_mode or self._trusted).revision:
            self.last_known_mode = view
            if self._obeyed:
                self.obey_newest_mode(now)

    def obey_newest_mode(self, now: float) -> None:
        """Obeys the last known mode. If that view has no mode, it lifts the trusted view's."""
        if not (newest := self.last_known_mode) or newest is self._obeyed:
            return
        self._obeyed = newest
        if has_mode := now < newest.mode_until:
            self.end_hold()
            self.breaker, self.suspended = None, False
        if has_mode or self.view.mode_until:
            # So the next node with a quorum sends the whole view.
            self._trusted.tag = ""
            self.view = self._trusted.with_mode_of(newest)

    def confirm_view(self, revision: float) -> bool:
        """Drops a last known mode that is no newer than `revision`. True if none is left."""
        if self.last_known_mode and revision >= self.last_known_mode.revision:
            self.view, self.last_known_mode, self._obeyed = self._trusted, None, None
        return not self.last_known_mode

    def obey(self, suspension: Json, now: float) -> None:
        """Begins a suspension, if it names a session of this client and is new."""
        named = any(session in suspension.get("sessions", ()) for session in self._shared.sessions)
        if named:
            self.suspension_message = suspension.get("message")
        if named and suspension["revision"] != self.last_suspension:
            self.suspended, self.last_suspension = True, suspension["revision"]
            self.shadow_breaker.open(self.view.offline, now)
            if breaker := self.offline_breaker(now):
                until = now + seconds(suspension, "remaining_ms", inf)
                breaker.inherit(suspension.get("reason"), until)

"""The state of one circuit in one process: its view, its hold, and its offline breaker.

All methods need the lock of the client.
"""

from dataclasses import dataclass
from math import inf

from .._base.wire import Json, seconds
from .advice import Advice
from .late_rounds import LateRounds
from .offline_breaker import OfflineBreaker
from .own_breaker import OwnBreaker
from .probes import Probes
from .shared import Shared
from .ticket import Ticket
from .view import Reporting, View


@dataclass(slots=True)
class Run:
    """Consecutive failures of this process that count for one rule."""

    began: float
    failures: int = 0
    unsampled: int = 0


@dataclass(slots=True)
class Hold:
    """Calls wait for the answer to a report. From `until` on, an open offline breaker decides."""

    until: float
    reason: str
    sent: bool = False


class State:
    def __init__(self, shared: Shared, name: Json, view: View) -> None:
        # The view that decides, and the last one with a quorum. They differ only in the mode.
        self.view = self._trusted = view
        # The newest view, if it was heard without a quorum, and the heard view whose mode applies.
        self.heard: View | None = None
        self._obeyed: View | None = None
        self.report = Reporting({})
        # Whether `report` comes from a stream.
        self.streamed = False
        # The ticket of the ordinary calls of the current generation.
        self.ticket = Ticket(None, "")
        self._late_rounds = LateRounds()
        self.probes = Probes(self._late_rounds)
        self.advice = Advice()
        self.offline_at = -inf if shared.alone else inf
        # When this circuit alone goes offline, because its requests for permits get no answer.
        self.unanswered_at = inf
        self.breaker: OfflineBreaker | None = None
        self.own_breaker = OwnBreaker()
        self.runs: dict[str, Run] = {}
        self.hold: Hold | None = None
        self.suspended = False
        self.last_suspension = 0
        self._shared, self._name = shared, name

    def is_current(self, ticket: Ticket) -> bool:
        current = self.ticket
        same = ticket.generation == current.generation and ticket.cluster == current.cluster
        return same and not ticket.permit

    def is_offline(self, now: float) -> bool:
        """Whether neither the cluster nor a mode decides."""
        return (now >= self.offline_at or now >= self.unanswered_at) and now >= self.view.mode_until

    def offline_choice(self) -> str:
        """What decides offline: "local" (the offline breaker), "allow" or "reject"."""
        alone = self.suspended or self._shared.alone
        return "local" if alone else self._shared.settings.on_unreachable

    def offline_breaker(self, now: float) -> OfflineBreaker | None:
        """The breaker of this process, if it decides now."""
        if self.heard and now >= self.offline_at:
            self.obey_newest_mode(now)
        view, hold = self.view, self.hold
        lacks_view = (view.missing or view.only_mode) and now >= view.mode_until
        if not (lacks_view or self.is_offline(now) or self.suspended or (hold and now >= hold.until)):
            self.breaker = None
        elif not self.breaker:
            self.breaker = OfflineBreaker(self._on_offline_change, self._late_rounds)
            if hold:
                self.breaker.inherit(
                    hold.reason, self.own_breaker.retry_at(view.offline, min(now, hold.until))
                )
            elif view.admit in ("none", "ask") and not view.mode_until:
                self.breaker.inherit(view.reason, view.retry_at if view.admit == "none" else now)
        return self.breaker

    def _on_offline_change(self, previous: str, state: str, reason: str | None) -> None:
        self._on_new_state(state)
        self._shared.announce(self._name, previous, state, reason)

    def _on_new_state(self, state: str) -> None:
        if state != "half_open":
            self.advice = Advice()
        if state == "closed":
            self._late_rounds.reset()

    def name_at(self, now: float) -> str:
        breaker = self.offline_breaker(now)
        return breaker.state_at(now) if breaker else self.view.state

    def end_hold(self) -> None:
        self.hold = None
        self.runs.clear()

    def replace_view(self, view: View) -> bool:
        """Returns whether the view begins another generation."""
        ticket = Ticket(view.generation, "" if view.missing else self._shared.cluster)
        if renewed := not self.is_current(ticket):
            self.ticket, self.probes = ticket, Probes(self._late_rounds)
            self._on_new_state(view.state)
            if view.admit == "all":
                self.own_breaker.close()
        if renewed or view.mode_until:
            self.end_hold()
            self.breaker, self.suspended, self.unanswered_at = None, False, inf
        self.view = self._trusted = view
        if not self.confirm_view(view.revision) and self._obeyed:
            self._obeyed = None
            self.obey_newest_mode(self._shared.now())
        return renewed

    def note_heard(self, view: View, now: float) -> None:
        """See "Modes without a quorum" in docs/internals/protocol.md."""
        if view.revision > (self.heard or self._trusted).revision:
            self.heard = view
            if self._obeyed:
                self.obey_newest_mode(now)

    def obey_newest_mode(self, now: float) -> None:
        if not (newest := self.heard) or newest is self._obeyed:
            return
        self._obeyed = newest
        if has_mode := now < newest.mode_until:
            self.end_hold()
            self.breaker, self.suspended = None, False
        if has_mode or self.view.mode_until:
            self._trusted.tag = ""
            self.view = self._trusted.with_mode_of(newest)

    def confirm_view(self, revision: float) -> bool:
        """The last view with a quorum holds at `revision`. Returns false if another is newer."""
        if self.heard and revision >= self.heard.revision:
            self.view, self.heard, self._obeyed = self._trusted, None, None
        return not self.heard

    def obey(self, suspension: Json, now: float) -> None:
        named = any(session in suspension.get("sessions", ()) for session in self._shared.sessions)
        if named and suspension["revision"] != self.last_suspension:
            self.suspended, self.last_suspension = True, suspension["revision"]
            self.own_breaker.open(self.view.offline, now)
            if breaker := self.offline_breaker(now):
                until = now + seconds(suspension, "remaining_ms", inf)
                breaker.inherit(suspension.get("reason"), until)

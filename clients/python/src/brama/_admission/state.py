"""Knows what decides about one circuit's calls in this process.

Usually the cluster's view decides about calls. This module knows when something else does:

- A *hold*: this client's own failures are enough to open the circuit, by default five in a row. New
  calls wait for the cluster's answer to their report. Otherwise a busy process could send thousands
  more in that time.
- The *offline breaker*, a circuit breaker in this process. It decides after 3 s without a working
  cluster, while the circuit is not registered, and if a hold gets no answer within 1 s. Both times
  are defaults.
- A *suspension*: the cluster has stopped this client alone, because only its calls fail. The
  offline breaker then opens, and decides until one of its probes succeeds.

A mode wins over all three. For example, an operator has forced the circuit open for ten minutes,
and the cluster then fails. Calls are rejected until the mode ends, and only then does the offline
breaker decide.

Terms:

- A *view* is the cluster's message about one circuit: whether to admit calls, and when to report
  them.
- A *generation* is a number that rises with each change of the circuit's state. A call belongs to
  the generation that has admitted it, and only calls of the current one can change the state.
- A *revision* is a position in the cluster's log of events. The view with the higher one is newer.
- A *ticket* is the record of an admission, with which the end of the call is counted.
- A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
  cluster's permission for one probe.
- A *mode* is an operator's order, such as `forced_open`. A *heard* mode comes from a node without a
  quorum, which is a node that is cut off from the majority.
- A *session* is the random id under which a client reports. The cluster tells clients apart by it.
- The *own breaker* is a model that says when a breaker of this process alone would probe.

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
    # How many of them were not among the random sample that a large fleet reports at once.
    unsampled: int = 0


@dataclass(slots=True)
class Hold:
    """Calls wait for the answer to a report. From `until` on, an open offline breaker decides."""

    until: float
    reason: str
    # Whether the failures have been sent, so that the next answer ends the hold.
    sent: bool = False


class State:
    def __init__(self, shared: Shared, name: Json, view: View) -> None:
        # `_trusted` is the last view from a node with a quorum. `view` decides: it is the same,
        # unless a heard mode, or the heard end of a mode, applies.
        self.view = self._trusted = view
        # `heard` is a newer view from a node without a quorum. `_obeyed` is the heard view whose
        # mode is in `view`.
        self.heard: View | None = None
        self._obeyed: View | None = None
        # When the cluster wants reports.
        self.report = Reporting({})
        # Whether `report` comes from a stream.
        self.streamed = False
        # The ticket of the ordinary calls of the current generation.
        self.ticket = Ticket(None, "")
        self._late_rounds = LateRounds()
        self.probes = Probes(self._late_rounds)
        self.advice = Advice()
        # From this time on, the client decides without the cluster.
        self.offline_at = -inf if shared.alone else inf
        # When this circuit alone goes offline, because its requests for permits get no answer.
        self.unanswered_at = inf
        self.breaker: OfflineBreaker | None = None
        self.own_breaker = OwnBreaker()
        # The consecutive failures by the name of their rule. "" is the policy's general rule.
        self.runs: dict[str, Run] = {}
        self.hold: Hold | None = None
        self.suspended = False
        # The revision of the last suspension, so that each is obeyed once.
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
        """Returns the offline breaker if it decides now. Creates or drops it as needed."""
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
        """The state that calls obey: "closed", "open" or "half_open"."""
        breaker = self.offline_breaker(now)
        return breaker.state_at(now) if breaker else self.view.state

    def end_hold(self) -> None:
        self.hold = None
        self.runs.clear()

    def replace_view(self, view: View) -> bool:
        """Takes a view with a quorum. Returns whether it begins another generation."""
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
        """Remembers a view without a quorum, if it is the newest one."""
        if view.revision > (self.heard or self._trusted).revision:
            self.heard = view
            if self._obeyed:
                self.obey_newest_mode(now)

    def obey_newest_mode(self, now: float) -> None:
        """Puts the heard mode, or its absence, into force, because no node has a quorum."""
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
        """Notes that the trusted view still holds at `revision`, and drops an older heard one.

        Returns false if the heard view is newer.
        """
        if self.heard and revision >= self.heard.revision:
            self.view, self.heard, self._obeyed = self._trusted, None, None
        return not self.heard

    def obey(self, suspension: Json, now: float) -> None:
        """Begins a suspension, if it names a session of this client and is new."""
        named = any(session in suspension.get("sessions", ()) for session in self._shared.sessions)
        if named and suspension["revision"] != self.last_suspension:
            self.suspended, self.last_suspension = True, suspension["revision"]
            self.own_breaker.open(self.view.offline, now)
            if breaker := self.offline_breaker(now):
                until = now + seconds(suspension, "remaining_ms", inf)
                breaker.inherit(suspension.get("reason"), until)

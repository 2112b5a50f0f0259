"""Knows what decides about one circuit's calls in this process.

Usually the cluster's view decides about calls. This module knows when something else does:

- A *hold* begins when this client alone has had enough failures in a row to open the circuit, by
  default five. New calls then wait until the cluster has answered the report of these failures.
  Without the hold, a busy process could make thousands of further calls in that time.
- The *offline breaker* is an ordinary circuit breaker in this process. It decides while the client
  or the circuit is offline, and while the cluster does not have the circuit. It also takes over
  from a hold whose report has had no answer, by default after 1 s.
- A *suspension* is the cluster's order that this client alone rejects its calls, because only they
  fail. The offline breaker then opens, and decides until one of its probes succeeds.

A mode wins over all three. For example, an operator has forced the circuit open for ten minutes,
and the cluster then fails. Calls are rejected until the mode ends, and only then does the offline
breaker decide.

Terms:

- A *view* is the cluster's message about one circuit. It tells the client whether to admit calls,
  and when to report their outcomes.
- A *generation* is a number that the cluster raises with each change of the circuit's state. A call
  keeps the generation in which it was admitted. Only calls of the current generation can change the
  state.
- A *ticket* is the record that a call gets when it is admitted. The client needs it to count the
  call's outcome.
- A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
  cluster's permission for one probe.
- A *mode* is an operator's order that overrules the policy, such as `forced_open`. A node has a
  *quorum* while it is in touch with a majority of the nodes. A *heard* mode comes from a node
  without a quorum, and can be out of date. The client obeys it only if it finds no node with a
  quorum.
- A client is *offline* when it has had no working cluster for some time, by default 3 s. A single
  circuit is also offline when its requests for permits have had no answer for that time.
- A client is *alone* if it has no cluster to report to. Either the program has closed it, or it is
  *standalone*, which means that it was set up without a cluster.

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
    """Consecutive failures of this process that count for one rule of the policy."""

    began: float
    failures: int = 0
    # How many of these failures the client has not chosen at random for a report at once. In a
    # large fleet, the cluster counts only the chosen ones as consecutive.
    unsampled: int = 0


@dataclass(slots=True)
class Hold:
    """A hold. If it still lasts at the time `until`, an open offline breaker takes over."""

    until: float
    # The reason of the last failure, which rejections state.
    reason: str
    # Whether the failures have been sent, so that the next answer ends the hold.
    sent: bool = False


class State:
    def __init__(self, shared: Shared, name: Json, view: View) -> None:
        # `_trusted` is the last view from a node with a quorum. `view` is the one that calls obey.
        # The two are the same, unless the client obeys a heard mode or has heard that a mode was
        # lifted. `view` is then a copy of `_trusted` with that change.
        self.view = self._trusted = view
        # The newest view from a node without a quorum, if it is newer than `_trusted`.
        self.heard: View | None = None
        # The heard view that the client obeys, or None.
        self._obeyed: View | None = None
        # When the cluster wants reports.
        self.report = Reporting({})
        # Whether `report` came on a stream, a lasting connection on which a node sends each changed
        # view at once. The answers to other requests then do not replace it.
        self.streamed = False
        # The ticket of the ordinary calls of the current generation.
        self.ticket = Ticket(None, "")
        # Counts how often a probe was cancelled long after a call beside it was rejected. After
        # three such rounds, the calls beside the next probe wait instead. The count lasts across
        # generations, while `probes` is made anew for each.
        self._late_rounds = LateRounds()
        # The probes of this process in the current generation.
        self.probes = Probes(self._late_rounds)
        # Gives the time to retry to a call that is rejected after the open period has ended. That
        # time grows while callers keep returning.
        self.advice = Advice()
        # From this time on, the client is offline. It is infinite while a node works.
        self.offline_at = -inf if shared.alone else inf
        # When this circuit alone goes offline, because its requests for permits get no answer.
        self.unanswered_at = inf
        self.breaker: OfflineBreaker | None = None
        # A simulated breaker that sees only this client's calls, and rejects none. It says how soon
        # the offline breaker probes if something other than its own count of failures has opened
        # it.
        self.own_breaker = OwnBreaker()
        # The consecutive failures for each rule of the policy. A rule for one kind of failure has a
        # name such as `timeout` or `5xx`. The name "" stands for all other failures.
        self.runs: dict[str, Run] = {}
        self.hold: Hold | None = None
        self.suspended = False
        # The revision of the last suspension, so that each is obeyed once. A revision is a position
        # in the cluster's log of events, so a higher one is newer.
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
        if self.heard and now >= self.offline_at:
            self.obey_newest_mode(now)
        view, hold = self.view, self.hold
        # The view cannot decide if the cluster does not have the circuit (`missing`). Nor can a
        # copy that was made for a heard mode (`only_mode`), once that mode has ended.
        lacks_view = (view.missing or view.only_mode) and now >= view.mode_until
        if not (lacks_view or self.is_offline(now) or self.suspended or (hold and now >= hold.until)):
            self.breaker = None
        elif not self.breaker:
            # A new breaker begins open if a hold has begun, or if the last view says open ("none")
            # or half-open ("ask") without a mode. `inherit` opens it until the given time.
            # Otherwise it begins closed.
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
        # This tells the program's listeners, but only if the client is alone. Other clients get the
        # cluster's events.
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
        """Stores a view from a node with a quorum. Returns whether its generation is new."""
        ticket = Ticket(view.generation, "" if view.missing else self._shared.cluster)
        if renewed := not self.is_current(ticket):
            self.ticket, self.probes = ticket, Probes(self._late_rounds)
            self._on_new_state(view.state)
            if view.admit == "all":
                # The cluster has closed the circuit, so this client's earlier failures no longer
                # count.
                self.own_breaker.close()
        # A new generation or a mode is a newer decision than all that this client has made itself.
        if renewed or view.mode_until:
            self.end_hold()
            self.breaker, self.suspended, self.unanswered_at = None, False, inf
        self.view = self._trusted = view
        # If the heard view that the client obeys is still the newer one, apply it to this view too.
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
        """Obeys the newest heard view, because no node with a quorum was found.

        Only its mode is used. If it has none, that lifts the mode of the current view.
        """
        if not (newest := self.heard) or newest is self._obeyed:
            return
        self._obeyed = newest
        if has_mode := now < newest.mode_until:
            self.end_hold()
            self.breaker, self.suspended = None, False
        if has_mode or self.view.mode_until:
            # The tag identifies the known view, so that a node can leave out an unchanged one.
            # Clear it, so that the next node with a quorum sends the whole view.
            self._trusted.tag = ""
            self.view = self._trusted.with_mode_of(newest)

    def confirm_view(self, revision: float) -> bool:
        """Notes that a node with a quorum has confirmed `_trusted` up to `revision`.

        A heard view that is no newer than that is dropped. Returns whether no heard view is left.
        """
        if self.heard and revision >= self.heard.revision:
            self.view, self.heard, self._obeyed = self._trusted, None, None
        return not self.heard

    def obey(self, suspension: Json, now: float) -> None:
        """Begins a suspension, if it names a session of this client and is new."""
        # A session is the random id under which a client reports.
        named = any(session in suspension.get("sessions", ()) for session in self._shared.sessions)
        if named and suspension["revision"] != self.last_suspension:
            self.suspended, self.last_suspension = True, suspension["revision"]
            # A suspension means that this client's own calls fail, so the simulated breaker opens
            # too.
            self.own_breaker.open(self.view.offline, now)
            if breaker := self.offline_breaker(now):
                until = now + seconds(suspension, "remaining_ms", inf)
                breaker.inherit(suspension.get("reason"), until)

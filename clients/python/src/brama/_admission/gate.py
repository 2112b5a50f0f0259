"""The gate: all that one process knows about one circuit.

`Gate` joins the parts of this package. Calls tell it how they have ended. The client's background
threads tell it what the nodes of the cluster say. For example, `on_view` gets the news that the
circuit is open. It stores the new view and wakes the waiting calls, which the function `decide`
then rejects.

Most calls change no decision, so the gate has three shortcuts for them:

- The *fast path* admits a call. While the circuit admits all calls, each takes the ticket in
  `fast`, and skips the checks of `decide`.
- A success is counted *quietly* if it needs no report at once. That only increments a counter.
- After a failure, a *streak* stores the following successes and equal failures as one byte each.
  Those outcomes are counted quietly too.

All other outcomes take the *general path* in `end`, which updates all counts and can cause a
report.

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
- A *hold* begins when this client alone has had enough failures in a row to open the circuit. New
  calls then wait until the cluster has answered the report of these failures.
- The *offline breaker* is an ordinary circuit breaker in this process. It decides about calls while
  the cluster cannot. It also decides during a *suspension*, which is the cluster's order that this
  client alone rejects its calls, because only they fail.
- A *mode* is an operator's order that overrules the policy, such as `forced_open`. A node has a
  *quorum* while it is in touch with a majority of the nodes. A *heard* mode comes from a node
  without a quorum, and can be out of date. The client obeys it only if it finds no node with a
  quorum.
- A call is *sampled* if the client has chosen it at random for a report at once. A large fleet
  cannot report every call at once, so the cluster counts its consecutive failures only among the
  sampled calls.
- A client is *offline* when it has had no working cluster for some time, by default 3 s. A single
  circuit is also offline when its requests for permits have had no answer for that time.

`is_probing`, `end`, `fail_quietly` and `succeed` take the client's lock. `delays_siblings` needs no
lock. The other methods must be called with the lock held.
"""

import os
from collections.abc import Callable
from math import inf

from .._base.wire import Json, key_of
from .._outcome.failure import TIMEOUT
from .._outcome.verdict import Failure, Kind
from .backlog import Backlog
from .offline_breaker import OfflineBreaker
from .permits import Permits
from .readiness import Readiness
from .recorder import Recorder
from .registration import Registration
from .rejection_log import Rejections
from .shared import Shared
from .state import State
from .ticket import Running, Ticket
from .timers import Timers
from .view import Reporting, View, offline_view

# The seconds between requests for a permit, once the circuit is offline because such requests get
# no answer.
_UNANSWERED_PAUSE = 1


class Gate:
    def __init__(self, shared: Shared, name: Json, declared: Json) -> None:
        """`name` names the circuit. `declared` is the program's registration, with the policy."""
        self.shared, self.name, self.key = shared, name, key_of(name)
        # Creates the circuit in the cluster. That is called registering it.
        self.registration = Registration(shared, name, declared)
        # Until the first view comes, the circuit has only the rules of its declared policy.
        own = offline_view(self.registration.policy, {}, shared.standalone)
        self.state = State(shared, name, View(own, shared.now()))
        # Counts the outcomes of calls, and says when to report them.
        self.recorder = Recorder(shared, self.key, self.state, self.registration)
        # Counts the running calls of an adaptive circuit, and limits them in an overload.
        self.load = self.recorder.load
        # Keeps a permit until a call takes it.
        self.permits = Permits(shared, self.key, self.recorder)
        # Watches the `timed` calls: those that can become slow or time out while they run.
        self.timers = Timers(shared, self.key, self.recorder)
        # Whether the view stays current without calls, because a background thread fetches it. A
        # standalone client has no cluster and needs no view, so this is always true for it.
        self.watched = shared.standalone
        # The ticket of the fast path, or None while calls must ask `decide`. `refresh` sets it.
        self.fast: Ticket | None = None
        # The functions that wake the calls which wait for a decision.
        self.waiters: set[Callable[[], None]] = set()
        # What the log has said about this circuit's rejections.
        self.rejections = Rejections(str(self))
        # Spreads the times to retry of the calls that an adaptive circuit rejects.
        self.backlog = Backlog()
        # Tells consumers of queues when to try their next call.
        self.readiness = Readiness(shared, self.state, self.registration)

    def __str__(self) -> str:
        return " / ".join(self.name.values())

    def delays_siblings(self) -> bool:
        """Whether the siblings of a running probe, or of the next one, must wait for it."""
        # A sibling is a call that begins together with a probe. It waits if its rejection would
        # make the program cancel the probe. The offline breaker tracks its own probes, and `state`
        # tracks those with a permit.
        return (self.state.breaker or self.state).probes.delays_siblings()

    def is_probing(self) -> bool:
        with self.shared.lock:
            return (self.state.breaker or self.state).probes.is_probing()

    # The end of a call

    def succeed(self, call: Running) -> None:
        """Counts the success of a call, quietly if it can."""
        shared = self.shared
        draw = shared.random()
        with shared.lock:
            # A success is not quiet if the call has become slow or timed out. Nor is it quiet if
            # the call began before `resumed_at`, when the process last woke from standing still for
            # 3 s or more.
            timed = call.timed
            if (
                not (timed and call.has_passed_a_limit(shared.now()))
                and call.began >= shared.stalls.resumed_at
                and self.recorder.count_quietly(call.ticket, draw)
            ):
                call.counted = "successes"
                if timed:
                    self.timers.remove(call)
                return
        self.end(call, "successes", None, draw)

    def fail_quietly(self, ticket: Ticket, began: float, failure: Failure, draw: float) -> bool:
        """Adds a failure to the streak if it changes no decision.

        Returns whether it did. Use this only for a call that `Timers` does not watch for becoming
        slow or timing out. `began` is the time of the call's admission. `draw` is the random number
        that decides whether the call is sampled.
        """
        shared, stalls = self.shared, self.shared.stalls
        # A call that began before a fork is reported by the parent.
        if shared.pid != os.getpid():
            return False
        with shared.lock:
            streak, now = self.recorder.streak, shared.now()
            # A stall is a time in which the process did not run, as in a long garbage collection. A
            # long stall can lie within the call (`resumed_at`), or can just have ended
            # (`trusted_until`). Any stall can have caused a timeout. All these failures need the
            # general path. So does one whose class, the name under which it is counted, changes
            # because the policy has a rule for one of the error's `types`.
            return (
                streak is not None
                and ticket is streak.ticket
                and stalls.resumed_at <= began
                and now < stalls.trusted_until
                and not (failure.error_class == TIMEOUT and stalls.stalled(began, now, None, 0))
                and not (failure.types and self.recorder.class_of(failure) != failure.error_class)
                and streak.add_failure(failure, draw, began, now)
            )

    def end(self, call: Running, kind: Kind, failure: Failure | None, draw: float) -> None:
        """Counts the end of a call, unless the call has been counted already.

        `draw` is a random number from 0 to 1. The call is sampled if `draw` is below the fraction
        of calls that the cluster wants. A caller that has tried to count the call quietly must pass
        the same `draw` that it used there. With a new number, a call would have to be chosen twice,
        and a fraction of 0.1 would sample only 0.1 * 0.1 = 0.01 of the calls.
        """
        if self.shared.pid != os.getpid():
            return  # The call began before a fork, and the parent reports it.
        # `slot_owner` is a call of this circuit inside which this one runs. It must learn of the
        # failure, which only the general path tells it.
        if failure and not (call.timed or call.counted or call.slot_owner):
            # A timeout is ignored if the call has lost much time by waiting for admission, or by a
            # stall of its event loop. Only the general path checks that.
            excusable = failure.error_class == TIMEOUT and (call.waited or call.loop)
            if not excusable and self.fail_quietly(call.ticket, call.began, failure, draw):
                call.counted = kind
                return
        with self.shared.lock:
            now = self.shared.wake_time()
            # First move the quietly counted calls into the next report, so that the order is kept.
            self.recorder.settle(now)
            # `fail_at` is when a call counts as timed out, even if it still runs.
            if failure:
                call.fail_at = inf  # The call's own error says more than a timeout would.
            if not call.counted:
                self.timers.check(call, now)
            if not call.counted:
                self.recorder.count_end(call, kind, failure, draw, now)
            self.timers.remove(call)
            self.refresh(now)
            # The call was a probe, or a half-open circuit has rejected it. Other calls can be
            # waiting for the end of that probe.
            if call.probes:
                call.probes.on_end(call, now)
                self.changed()
            if failure and self.fast:
                self.recorder.begin_streak(call, failure)
        self.shared.log_rejections()

    def check(self, now: float) -> float:
        """Does the work that time alone causes, and returns when to call this method again.

        It counts running calls that have become slow or timed out, gives back an unused permit, and
        asks for a report that is due.
        """
        self.recorder.settle(now)
        self.timers.check_all(now)
        if now >= self.permits.return_at:
            self.permits.give_back(now)
        self.refresh(now)
        return min(self.timers.next_at, self.permits.return_at, self.recorder.check(now))

    def refresh(self, now: float) -> None:
        """Turns the fast path and quiet counting on if all calls are admitted, and else off."""
        shared, state = self.shared, self.state
        breaker, view = state.offline_breaker(now), state.view
        # The circuit is `steady` if it admits every call, and no check of `decide` can change that.
        if breaker:
            # With the offline breaker, that needs a closed breaker and a client that is offline. A
            # client is `alone` if the program has closed it, or if it is `standalone`, which means
            # set up without a cluster.
            decides = shared.standalone or (not shared.alone and shared.settings.on_unreachable != "reject")
            steady = decides and now >= state.offline_at and breaker.state == "closed"
        else:
            # With the cluster, that needs a working node, no request for a view on its way, and no
            # hold. The view must be a real one: `only_mode` marks a copy that was made for a heard
            # mode.
            settled = state.offline_at == inf and self.registration.asked_at is None and not state.hold
            admits_all = view.admit == "all" and view.limit is None and view.admitted_share(now) >= 1
            steady = settled and admits_all and not view.only_mode
        self.fast = state.ticket if steady and self.watched else None
        self.recorder.allow_quiet(steady)
        # `cause` is set while the log takes the circuit to be rejecting calls.
        if self.rejections.cause:
            self._note_end_of_rejections(breaker, now)

    def _note_end_of_rejections(self, breaker: OfflineBreaker | None, now: float) -> None:
        """Tells the log if the circuit, which has rejected calls, admits all of them again."""
        view = self.state.view
        if breaker:
            choice = self.state.offline_choice()
            admits_all = choice == "allow" or (choice == "local" and breaker.state == "closed")
        else:
            # `limit` and `shed_share` are the ways in which an adaptive circuit rejects a part of
            # the calls. A ramp is a time after the circuit has closed, in which it admits a rising
            # fraction of the calls.
            is_limited = view.limit is not None or view.shed_share is not None or now < view.ramp_until
            admits_all = view.admit == "all" and not (is_limited or self.state.hold)
            if now < view.ramp_until:  # No view announces the end of a ramp.
                self.shared.work_queue.check(self.key, view.ramp_until)
        if admits_all:
            self.shared.rejection_log.note(self.rejections, None, now)

    def changed(self) -> None:
        """Updates the fast path, and wakes all that wait for a change of the circuit."""
        self.refresh(self.shared.now())
        for wake in tuple(self.waiters):
            wake()
        self.readiness.on_change()

    # News from the background threads

    def wanted(self) -> Json:
        """Returns this circuit's entry for a Sync, the request that reports and reads views."""
        wanted = self.registration.wanted(self.state.view)
        # The tag identifies the known view, so that a node can leave out an unchanged one. An empty
        # tag always gets the view. Two things need that: a heard mode, which the next view
        # replaces, and the report of the calls that ran while the client was offline.
        if self.state.heard or self.recorder.offline_calls.has_news():
            wanted["tag"] = ""
        return wanted

    def on_reported(self, permit: str = "") -> None:
        """Handles the cluster's answer to a report.

        If the report had the outcome of a probe, `permit` is the id of that probe's permit.
        """
        if permit:
            self.state.probes.on_answer(permit, now := self.shared.now())
            # Calls that have waited for that probe can now need a permit of their own.
            if self.state.probes.siblings_wait:
                self.permits.ask_at = now  # That probe has ended, so a permit may be free.
            self.changed()
        # `sent` says that the failures of the hold were in the report that is answered now.
        if self.state.hold and self.state.hold.sent:
            self.state.end_hold()
            self.changed()

    def on_refused(self) -> None:
        """Handles the cluster's refusal to register the circuit."""
        self.registration.on_refused(self.shared.now())
        self.changed()

    def on_view(self, message: Json, streamed: bool) -> None:
        """Applies a view, unless a newer one is known."""
        shared, state, now = self.shared, self.state, self.shared.now()
        self.recorder.settle(now)
        view = View(message, now)
        # The cluster does not have the circuit, so the rules of the program's declared policy
        # apply.
        if view.missing:
            own = offline_view(self.registration.policy, message.get("offline", {}))
            view = View(message | own, now)
        # `streamed` says that the view came on a stream, a lasting connection on which a node sends
        # each changed view at once. Only a stream can ask for the next success to be reported at
        # once. So while a stream supplies the rules for reports, other answers do not replace them.
        if "report" in message and (streamed or not state.streamed):
            state.report, state.streamed = Reporting(message["report"]), streamed
            self.recorder.report_next_success |= state.report.next_success
            shared.work_queue.report_within(state.report.every, now)
        # A revision is a position in the cluster's log of events, so a higher one is newer.
        if view.revision >= state.view.revision:
            # `renewed` says that the generation has changed. An unused permit is then worthless.
            if renewed := state.replace_view(view):
                self.recorder.begin_generation()
                self.permits.give_back(now)
            if renewed or view.mode_until:
                # Wait for a random time before the first request for a permit. Otherwise all
                # clients of a large fleet would ask at once. `extra_time` is 0 in a small fleet.
                self.permits.ask_at = now + shared.random() * shared.extra_time
            # `unregistered` says that somebody has deleted the circuit, so calls must not create it
            # again.
            self.registration.on_view(view, bool(message.get("unregistered")), now)
            self.load.follow(view.limit, now)
            state.obey(message.get("suspension", {}), now)
            # A view alone does not bring back a circuit that is offline because its requests for
            # permits get no answer.
            if now < state.unanswered_at:
                self._on_online()
        # An error is the cluster's refusal to create the circuit. Without one, the client creates a
        # missing circuit that it has never `seen` exist. Any other is created by its next call.
        if "error" in message:
            self.on_refused()
        elif view.missing and not self.registration.seen:
            self.registration.register(now)
        self.changed()

    def on_heard_view(self, message: Json) -> None:
        """Takes a view from a node without a quorum. Only its mode is used."""
        now = self.shared.now()
        self.state.note_heard(View(message, now), now)
        self.changed()

    def _on_online(self) -> None:
        """Asks for a report if the cluster must learn how the calls went while offline."""
        if self.recorder.offline_calls.on_online(self.state.view):
            self.shared.work_queue.hurry(self.key)

    def on_permit(self, grant: Ticket | None, pause: float = 0) -> None:
        """Handles the answer to a request for a permit.

        `grant` is None for a refusal. The client does not ask again for `pause` seconds.
        """
        now = self.shared.now()
        self.permits.ask_at, self.state.unanswered_at = now + pause, inf
        self._on_online()
        # A grant is the cluster's yes: the ticket for one call. It waits for the next call, unless
        # it belongs to another generation.
        if grant:
            self.permits.keep(grant, now)
            if grant.generation != self.state.view.generation:
                self.permits.give_back(now)
        self.changed()

    def on_no_answer(self, asked_at: float, pause: float) -> None:
        """Handles a request for a permit that was neither granted nor refused.

        The request began at `asked_at`, and the next one may follow after `pause`. If a half-open
        circuit keeps getting no answers, it goes offline.
        """
        state, now = self.state, self.shared.now()
        # "ask" is how the view of a half-open circuit admits calls: only with a permit.
        if state.view.admit == "ask" and state.unanswered_at == inf:
            state.unanswered_at = asked_at + self.shared.settings.unreachable_after
        self.permits.ask_at = now + (_UNANSWERED_PAUSE if now >= state.unanswered_at else pause)
        self.changed()

    def set_offline_at(self, at: float) -> None:
        """Sets the time from which the client is offline. It is infinite while a node works."""
        if at != self.state.offline_at:
            self.state.offline_at = at
            # Without a working node, no stream supplies the rules for reports any more.
            self.state.streamed &= at == inf
            self.changed()

    def distrust_view(self) -> None:
        """Makes calls wait for a new view, because the known one can be out of date."""
        self.state.view.tag, self.state.streamed = "", False
        self.registration.ask(self.shared.now())
        self.changed()

    def on_new_cluster(self) -> None:
        """Forgets the revisions and generations of a cluster that another one has replaced.

        That happens when an operator restores a backup.
        """
        self.recorder.settle(self.shared.now())
        # The waiting outcomes count only in the new cluster's statistics, and change no state.
        self.recorder.outcomes.expire(inf)
        self.recorder.offline_calls.clear()
        self.registration.start_over()
        self.state.view.tag = ""
        self.state.view.revision = self.state.last_suspension = 0

"""Says when the client registers a circuit, and whether calls wait for the answer.

The cluster counts the calls of a circuit only after a client has *registered* it. A registration
creates the circuit in the cluster, with the policy that the program declares. It travels in a
`Sync`, the request with which a client also reports its calls. The answer is a *view*, the
cluster's message that says whether to admit the circuit's calls.

A view can say that the circuit is *missing*, which means that the cluster does not have it. The
client's reaction depends on the cause:

- The circuit is new, or the cluster has removed it because it was idle. The next call registers it.
  If the cluster refuses, for example because it is full, calls do not try again for 10 s.
- Somebody has *unregistered* the circuit, that is, deleted it on purpose. Calls must not bring it
  back. Only an explicit registration by the program does.

The cluster tells the two causes apart by *revisions*, which are positions in its log of events.
Each view has one. The client sends the revision at which it last saw the circuit exist, and the
circuit stays missing if it was unregistered after that. For example, the client sends 900, and an
operator has unregistered the circuit at 950. So the cluster does not create it again.

Registering a circuit that exists usually leaves its policy as it is. With the option
`follow_deployment`, the registration has the flag `follow`. Its policy then replaces the one that
an earlier release of the program has declared. The client sends that flag until the cluster has
answered it once, and again after the circuit was missing.

If a policy does not apply as declared, the cluster's answer has a *note* that says why. The client
logs each kind of note once.

All methods need the lock of the client. See "Register" in docs/internals/protocol.md.
"""

from collections.abc import Hashable
from math import inf

from .._base.wire import Json, key_of
from .shared import Shared
from .view import View

# The seconds after a refusal in which no call registers the circuit.
_PAUSE = 10


class Registration:
    def __init__(self, shared: Shared, name: Json, declared: Json) -> None:
        """`name` names the circuit. `declared` has the program's policy and the flag `follow`."""
        # The revision of the last view in which the circuit existed.
        self.seen = 0
        # Whether the cluster has said that somebody has unregistered the circuit.
        self.unregistered = False
        # When the client asked for the view for which calls wait. None if they wait for none.
        self.asked_at: float | None = None
        # When the last view came.
        self.answered_at = -inf
        # The nodes that were asked for the view since `asked_at`, and have answered or failed.
        self.tried: frozenset[Hashable] = frozenset()
        self._shared, self._name, self._declared = shared, name, declared
        # After a refusal, no call registers the circuit before this time.
        self._retry_at = -inf
        self._was_missing = False
        # Whether the cluster has answered a registration with `follow`. Later ones omit the flag.
        self._has_followed = False
        # The kinds of notes that the cluster has sent so far.
        self._noted: set[str] = set()

    @property
    def policy(self) -> Json:
        policy: Json = self._declared.get("policy", {})
        return policy

    @property
    def classes(self) -> Json:
        """The declared policy's rules for classes of failures, such as `timeout` or `503`."""
        rules: Json = self.policy.get("classes", {}).get("rules", {})
        return rules

    def message(self) -> Json:
        """Returns the registration for a Sync. It has `follow` only while that is needed."""
        message = self._declared.copy()
        if self._has_followed:
            message.pop("follow", None)
        return message

    def wanted(self, view: View) -> Json:
        """Returns what a Sync says about this circuit.

        That is its name, the revision `seen`, the registration if one is allowed now, and a `tag`.
        The tag identifies the view that the client has, so that the node can leave out an unchanged
        view.
        """
        wanted = {"name": self._name, "tag": "" if view.missing else view.tag, "seen": self.seen}
        if not self.unregistered and self._shared.now() >= self._retry_at:
            wanted["register"] = self.message()
        return wanted

    def can_register(self, now: float) -> bool:
        """Whether a call may register the missing circuit now.

        It may not if the circuit is unregistered, if a request is on its way, or if the cluster has
        refused one in the last 10 s.
        """
        return not self.unregistered and self.asked_at is None and now >= self._retry_at

    def register(self, now: float) -> None:
        """Registers a missing circuit in the background, if that is allowed now."""
        if self.can_register(now):
            self.ask(now)

    def ask(self, now: float) -> None:
        """Asks for a new view in the background, and makes calls wait for it."""
        self.asked_at, self.tried = now, frozenset()
        self._shared.work_queue.fetch_view(key_of(self._name))

    def on_view(self, view: View, unregistered: bool, now: float) -> None:
        """Takes note of a new view. `unregistered` says that somebody has deleted the circuit."""
        self.unregistered = view.missing and (self.unregistered or unregistered)
        self.answered_at = now
        if view.missing:
            self._has_followed = False
        else:
            self.seen = view.revision
            # The circuit was missing, and exists again. A process of an older release may have
            # registered it, with an old policy. So this process sends its own policy again.
            if self._was_missing and "follow" in self.message():
                # The request for a view carries the registration.
                self._shared.work_queue.fetch_view(key_of(self._name))
        self._was_missing = view.missing
        if self.unregistered or not view.missing:
            self._retry_at, self.asked_at = -inf, None

    def on_refused(self, now: float) -> None:
        self._retry_at, self.asked_at = now + _PAUSE, None

    def on_followed(self) -> None:
        self._has_followed = True

    def take_note(self, kind: str) -> bool:
        """Remembers that a note of this kind has come. Returns whether to log it."""
        # A note of the kind `kept` says that the circuit has kept a policy other than the declared
        # one, because the registration had no `follow`. A program that uses `follow` sends the flag
        # only at first. So its later registrations can get that note, which would mislead.
        is_new = kind not in self._noted and not (kind == "kept" and "follow" in self._declared)
        self._noted.add(kind)
        return is_new

    def start_over(self) -> None:
        """Forgets what the old cluster has said, because another one has replaced it."""
        self.seen, self.unregistered, self._has_followed = 0, False, False

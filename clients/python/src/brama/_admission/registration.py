"""Says when the client registers a circuit, and whether calls wait for the answer.

The cluster counts the calls of a circuit only after a client has *registered* it, with the policy
that the program declares. A circuit that the cluster does not have is *missing*. That has two
causes, which need opposite answers:

- The circuit is new, or the cluster has removed it because it was idle. The next call registers it.
  If the cluster refuses, for example because it is full, calls do not try again for 10 s.
- Somebody has *unregistered* it. Then it must stay gone until the program registers it explicitly.

An existing circuit usually keeps its policy. If the program lets the policy *follow* the
deployment, its first registration replaces the policy that earlier code has declared. The cluster
answers with a *note* if a policy does not apply as declared, and the client logs each kind of note
once.

The answer to a registration is a *view*, the cluster's message that says whether to admit calls.
Each view has a *revision*, its position in the cluster's log. For example, the client last saw the
circuit at revision 900, and says so. If an operator unregistered it at 950, it stays missing.

`Sync` is the request that carries registrations and reports. All methods need the lock of the
client. See "Register" in docs/internals/protocol.md.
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
        # The revision of the last view in which the circuit existed.
        self.seen = 0
        self.unregistered = False
        # Since when calls wait for a view, and when the last view has come.
        self.asked_at: float | None = None
        self.answered_at = -inf
        # The nodes that were asked for the view since `asked_at`, and have answered or failed.
        self.tried: frozenset[Hashable] = frozenset()
        self._shared, self._name, self._declared = shared, name, declared
        self._retry_at = -inf
        self._was_missing = False
        # Whether the cluster has answered a registration with `follow`. Only the first one counts.
        self._has_followed = False
        self._noted: set[str] = set()

    @property
    def policy(self) -> Json:
        policy: Json = self._declared.get("policy", {})
        return policy

    @property
    def classes(self) -> Json:
        rules: Json = self.policy.get("classes", {}).get("rules", {})
        return rules

    def message(self) -> Json:
        """The field `register`. `Link.sync` adds the age of the process."""
        message = self._declared.copy()
        if self._has_followed:
            message.pop("follow", None)
        return message

    def wanted(self, view: View) -> Json:
        """The entry of `circuits` in a Sync."""
        wanted = {"name": self._name, "tag": "" if view.missing else view.tag, "seen": self.seen}
        if not self.unregistered and self._shared.now() >= self._retry_at:
            wanted["register"] = self.message()
        return wanted

    def can_register(self, now: float) -> bool:
        return not self.unregistered and self.asked_at is None and now >= self._retry_at

    def register(self, now: float) -> None:
        """Asks for a missing circuit, unless it is unregistered, asked for or just refused."""
        if self.can_register(now):
            self.ask(now)

    def ask(self, now: float) -> None:
        """Makes calls wait for a new view."""
        self.asked_at, self.tried = now, frozenset()
        self._shared.work_queue.fetch_view(key_of(self._name))

    def on_view(self, view: View, unregistered: bool, now: float) -> None:
        self.unregistered = view.missing and (self.unregistered or unregistered)
        self.answered_at = now
        if view.missing:
            self._has_followed = False
        else:
            self.seen = view.revision
            # Follow the deployment again: an older process may have registered its old policy.
            if self._was_missing and "follow" in self.message():
                # The process that has restored the circuit can be older than this one.
                self._shared.work_queue.fetch_view(key_of(self._name))
        self._was_missing = view.missing
        if self.unregistered or not view.missing:
            self._retry_at, self.asked_at = -inf, None

    def on_refused(self, now: float) -> None:
        self._retry_at, self.asked_at = now + _PAUSE, None

    def on_followed(self) -> None:
        self._has_followed = True

    def take_note(self, kind: str) -> bool:
        """Returns whether the log needs a note of this kind."""
        # The note `kept` says that the circuit has kept another policy. Only the first registration
        # has `follow`, so later ones can get this note without a reason.
        is_new = kind not in self._noted and not (kind == "kept" and "follow" in self._declared)
        self._noted.add(kind)
        return is_new

    def start_over(self) -> None:
        """Forgets what the old cluster has said, because another one has replaced it."""
        self.seen, self.unregistered, self._has_followed = 0, False, False

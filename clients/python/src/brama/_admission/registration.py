"""When a circuit asks for its view and its registration: "Register" in docs/internals/protocol.md.

All methods need the lock of the client.
"""

from collections.abc import Hashable
from math import inf

from .._base.wire import Json, key_of
from .shared import Shared
from .view import View

_PAUSE = 10


class Registration:
    def __init__(self, shared: Shared, name: Json, declared: Json) -> None:
        self.seen = 0
        self.unregistered = False
        # Since when calls wait for a view, and when the last view has come.
        self.asked_at: float | None = None
        self.answered_at = -inf
        # The nodes that the node search has asked since then, and that have answered or failed.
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
        """Asks for a circuit that is missing, unless that is useless."""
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
        # Later registrations of a policy that follows lack `follow`, so `kept` says nothing.
        is_new = kind not in self._noted and not (kind == "kept" and "follow" in self._declared)
        self._noted.add(kind)
        return is_new

    def start_over(self) -> None:
        self.seen, self.unregistered, self._has_followed = 0, False, False

"""Says when the client registers a circuit, and whether calls wait for the answer.

See "Registration" in docs/internals/protocol.md. By the revision `seen`, the cluster tells
whether somebody has unregistered the circuit since. Needs the client's lock.
"""

from collections.abc import Hashable
from math import inf

from .._base.wire import Json, key_of
from .shared import Shared
from .view import View

# The seconds after a refusal in which no call registers the circuit.
_PAUSE = 10


def follows(registration: Json) -> bool:
    return bool(registration.get("follow") or registration.get("follow_by_default"))


class Registration:
    def __init__(self, shared: Shared, name: Json, declared: Json) -> None:
        """`name` names the circuit. `declared` has the program's policy, and whether it follows."""
        # The revision of the last view in which the circuit existed.
        self.seen = 0
        self.unregistered = False
        # When the client asked for the view for which calls wait. None if they wait for none.
        self.asked_at: float | None = None
        self.answered_at = -inf
        # The nodes that were asked for the view since `asked_at`, and have answered or failed.
        self.tried: frozenset[Hashable] = frozenset()
        self._shared, self._name, self._declared = shared, name, declared
        self._retry_at = -inf
        self._was_missing = False
        # Whether the cluster has answered a registration with `follow`. Later ones omit the flag.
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
        message = self._declared.copy()
        if self._has_followed:
            message.pop("follow", None)
            message.pop("follow_by_default", None)
        return message

    def wanted(self, view: View) -> Json:
        """Returns this circuit's entry for a Sync."""
        wanted = {"name": self._name, "tag": "" if view.missing else view.tag, "seen": self.seen}
        if not self.unregistered and self._shared.now() >= self._retry_at:
            wanted["register"] = self.message()
        return wanted

    def can_register(self, now: float) -> bool:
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
        self.unregistered = view.missing and (self.unregistered or unregistered)
        self.answered_at = now
        if view.missing:
            self._has_followed = False
        else:
            self.seen = view.revision
            # A process of an older deployment may have registered it again, with its policy.
            if self._was_missing and follows(self.message()):
                # The request for a view carries the registration.
                self._shared.work_queue.fetch_view(key_of(self._name))
        self._was_missing = view.missing
        if self.unregistered or not view.missing:
            self._retry_at, self.asked_at = -inf, None

    def on_refused(self, now: float) -> None:
        self._retry_at, self.asked_at = now + _PAUSE, None

    def on_followed(self) -> None:
        self._has_followed = True

    def take_note(self, kind: str, has_asked_to_follow: bool) -> bool:
        """Remembers that a note of this kind has come. Returns whether to log it."""
        # Only the first registration asks to follow, so `kept` for a later one would mislead.
        if kind == "kept" and follows(self._declared) and not has_asked_to_follow:
            return False
        is_new = kind not in self._noted
        self._noted.add(kind)
        return is_new

    def start_over(self) -> None:
        """Forgets what the old cluster has said, because another one has replaced it."""
        self.seen, self.unregistered, self._has_followed = 0, False, False

"""When a circuit asks for its view and its registration: "Register" in docs/protocol.md.

All methods need the lock of the client.
"""

from math import inf

from ._json import Json, key_of
from ._shared import Shared
from ._view import View

_PAUSE = 10


class Registration:
    def __init__(self, shared: Shared, name: Json, declared: Json) -> None:
        self.declared = declared
        self.seen = 0
        self.unregistered = False
        # Since when calls wait for a view, and when the last one has come.
        self.asked_at: float | None = None
        self.answered_at = -inf
        self._shared, self._name = shared, name
        self._retry_at = -inf

    def wanted(self, view: View) -> Json:
        """The entry of `circuits` in a Sync."""
        wanted = {"name": self._name, "tag": "" if view.missing else view.tag, "seen": self.seen}
        if not self.unregistered and self._shared.now() >= self._retry_at:
            wanted["register"] = self.declared
        return wanted

    def register(self, now: float) -> None:
        """Asks for a circuit that is missing, unless that is useless."""
        if not self.unregistered and self.asked_at is None and now >= self._retry_at:
            self.ask(now)

    def ask(self, now: float) -> None:
        """Makes calls wait for a new view."""
        self.asked_at = now
        self._shared.agenda.fetch_view(key_of(self._name))

    def on_view(self, view: View, unregistered: bool, now: float) -> None:
        self.unregistered = view.missing and (self.unregistered or unregistered)
        self.answered_at = now
        if not view.missing:
            self.seen = view.revision
        if self.unregistered or not view.missing:
            self._retry_at, self.asked_at = -inf, None

    def on_refused(self, now: float) -> None:
        self._retry_at, self.asked_at = now + _PAUSE, None

    def start_over(self) -> None:
        self.seen, self.unregistered = 0, False

"""The entries of facts in one item of a report: "Facts" in docs/internals/protocol.md."""

from typing import NamedTuple

from .._base.wire import Json
from .._outcome.failure import TIMEOUT
from .._outcome.verdict import MAX_FACTS_BYTES, NO_FACTS, TIMED_OUT, Facts, Failure

_MAX_ENTRIES = 16
_MAX_NUMBER = 1_000_000_000
# With no more than these facts, the cluster decides by the class of a failure.
_SILENT = (NO_FACTS, Facts(network=True))


class _Entry(NamedTuple):
    error_class: str
    facts: Facts
    failures: int
    duration: float

    def repeats_the_class(self) -> bool:
        if self.error_class == str(self.facts.status):
            return self.facts == Facts(self.facts.status)
        return self.facts == (TIMED_OUT if self.error_class == TIMEOUT else Facts(codes=(self.error_class,)))

    def to_json(self, with_duration: bool) -> Json:
        entry = {
            "class": self.error_class,
            "failures": min(self.failures, _MAX_NUMBER),
        } | self.facts.to_json()
        if with_duration:
            entry["duration_ms"] = min(round(self.duration * 1000), _MAX_NUMBER)
        return entry


class FactList:
    """The failures of an item that have facts, grouped by those. The newest group comes last."""

    def __init__(self, room: int = _MAX_ENTRIES) -> None:
        self._room, self._free_bytes = room, MAX_FACTS_BYTES * room // _MAX_ENTRIES
        self._entries: dict[object, _Entry] = {}

    def has_room_for(self, failure: Failure) -> bool:
        facts = failure.facts
        return facts in _SILENT or (failure.error_class, facts.key()) in self._entries or self._fits(facts)

    def add(self, failure: Failure, count: int) -> None:
        if count and failure.facts not in _SILENT:
            self._add(failure.error_class, failure.facts, count, failure.duration)

    def extend(self, other: "FactList") -> None:
        """Adds the entries of another list, as far as they fit."""
        for entry in other._entries.values():
            self._add(*entry)

    def _add(self, error_class: str, facts: Facts, count: int, duration: float) -> None:
        if earlier := self._entries.pop(key := (error_class, facts.key()), None):
            count += earlier.failures
        elif self._fits(facts):
            self._free_bytes -= facts.size()
        else:
            return
        self._entries[key] = _Entry(error_class, facts, count, duration)

    def to_json(self, with_load: bool) -> list[Json]:
        entries = self._entries.values()
        return [entry.to_json(with_load) for entry in entries if with_load or not entry.repeats_the_class()]

    def _fits(self, facts: Facts) -> bool:
        return len(self._entries) < self._room and facts.size() <= self._free_bytes

"""Groups the failures of one item by their class and facts.

See "Items" in docs/internals/protocol.md.
"""

from typing import NamedTuple

from .._base.wire import Json
from .._outcome.client_errors import is_client_error
from .._outcome.failure import TIMEOUT
from .._outcome.verdict import MAX_FACTS_BYTES, NO_FACTS, TIMED_OUT, Facts, Failure

_MAX_ENTRIES = 16
_MAX_NUMBER = 1_000_000_000
# These get no entry, because the cluster judges them by their class.
_SILENT = (NO_FACTS, Facts(network=True))


class _Entry(NamedTuple):
    """Failures with the same class and facts. `duration` is the seconds that the last one ran."""

    error_class: str
    facts: Facts
    failures: int
    duration: float | None

    def repeats_the_class(self) -> bool:
        """Whether the facts add nothing to the class, such as the status 503 to the class "503"."""
        if is_client_error(self.facts):  # By its class alone, it would be an explicit failure.
            return False
        if self.error_class == str(self.facts.status):
            return self.facts == Facts(self.facts.status)
        return self.facts == (TIMED_OUT if self.error_class == TIMEOUT else Facts(codes=(self.error_class,)))

    def to_json(self, with_duration: bool) -> Json:
        entry = {
            "class": self.error_class,
            "failures": min(self.failures, _MAX_NUMBER),
        } | self.facts.to_json()
        if with_duration and self.duration is not None:
            entry["duration_ms"] = min(round(self.duration * 1000), _MAX_NUMBER)
        return entry


class FactList:
    """The entries of one item. The entry of the newest failure comes last."""

    def __init__(self, capacity: int = _MAX_ENTRIES) -> None:
        """`capacity` is the most entries. The bytes that their facts may take are in proportion."""
        self._capacity, self._free_bytes = capacity, MAX_FACTS_BYTES * capacity // _MAX_ENTRIES
        self._entries: dict[object, _Entry] = {}

    def has_capacity_for(self, failure: Failure) -> bool:
        """Whether the failure needs no entry, has one already, or can get a new one."""
        facts = failure.facts
        return facts in _SILENT or (failure.error_class, facts.key()) in self._entries or self._fits(facts)

    def add(self, failure: Failure, count: int) -> None:
        if count and failure.facts not in _SILENT:
            self._add(failure.error_class, failure.facts, count, failure.duration)

    def extend(self, other: FactList) -> None:
        """Adds the entries of another list, as far as they fit."""
        for entry in other._entries.values():
            self._add(*entry)

    def _add(self, error_class: str, facts: Facts, count: int, duration: float | None) -> None:
        if earlier := self._entries.pop(key := (error_class, facts.key()), None):
            count += earlier.failures
            duration = earlier.duration if duration is None else duration
        elif self._fits(facts):
            self._free_bytes -= facts.size()
        else:
            return
        self._entries[key] = _Entry(error_class, facts, count, duration)

    def to_json(self, with_load: bool) -> list[Json]:
        """`with_load` sends all entries, because the cluster then needs their durations."""
        entries = self._entries.values()
        return [entry.to_json(with_load) for entry in entries if with_load or not entry.repeats_the_class()]

    def _fits(self, facts: Facts) -> bool:
        return len(self._entries) < self._capacity and facts.size() <= self._free_bytes

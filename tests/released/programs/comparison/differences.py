"""Tells the differences between two clients from those between two runs."""

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from .trial import Observation


class Change(NamedTuple):
    aspect: str
    old: str
    new: str

    def __str__(self) -> str:
        return f"{self.aspect}: {self.old} -> {self.new}"


def changes(old: Sequence[Observation], new: Sequence[Observation]) -> list[Change]:
    """The aspects of a case in which neither client has ever shown the other's usual value."""
    found = []
    for aspect in sorted({aspect for observed in (*old, *new) for aspect in observed}):
        before, after = (Counter(observed.get(aspect, "none") for observed in runs) for runs in (old, new))
        change = Change(aspect, before.most_common()[0][0], after.most_common()[0][0])
        if change.old not in after and change.new not in before:
            found.append(change)
    return found

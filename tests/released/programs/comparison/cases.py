"""The cross product of the dimensions, and the part of it that a short run takes."""

import random
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from itertools import combinations, product
from math import ceil
from typing import NamedTuple

# What each way to guard work lacks.
Ways = Mapping[str, Sequence[str]]
# Values of some dimensions, each with the name of its dimension.
Combination = tuple[tuple[str, str], ...]

VALUES = {
    "timeout": ("no", "yes"),
    "fallback": ("no", "yes"),
    "work": ("returns", "fails", "hangs", "later", "cleanup", "getters", "progress"),
    "caller": ("waits", "leaves-early", "leaves-late", "limit", "nested", "group", "many"),
    "state": ("closed", "open", "half_open"),
    "policy": ("built-in", "adaptive"),
    "client": ("standalone", "node"),
}
# The `error` of the cases that VALUES gives. All others have the work `raises`.
NO_ERROR = "none"
# The callers on which the rules for time limits depend.
_LATE_CALLERS = ("waits", "leaves-late", "limit")
_WAYS_OF_AN_ERROR = 4
_CANDIDATES = 12


class Case(NamedTuple):
    language: str
    way: str
    timeout: str
    fallback: str
    work: str
    caller: str
    state: str
    policy: str
    client: str
    error: str = NO_ERROR

    @property
    def is_timed(self) -> bool:
        return self.error == NO_ERROR

    @property
    def can_be_disturbed(self) -> bool:
        """A client ignores a timeout after its own stall."""
        return self.is_timed or "timeout" in self.error

    @property
    def lasts(self) -> bool:
        """Whether the work ends only after its callers."""
        return self.work in ("hangs", "cleanup", "progress")

    @property
    def has_siblings(self) -> bool:
        return self.state == "half_open" and self.caller in ("group", "many")

    def needs(self) -> set[str]:
        """What the way must not lack."""
        features = {self.work, self.policy, "cancel" if self.caller.startswith("leaves") else self.caller}
        return features | {option for option in ("timeout", "fallback") if getattr(self, option) == "yes"}

    def __str__(self) -> str:
        return " ".join(f"{name}={value}" for name, value in self._asdict().items())


class Selector:
    """Chooses cases by a text such as `way=async-* work=hangs,cleanup`."""

    def __init__(self, text: str) -> None:
        terms = (term.partition("=") for term in text.split())
        self.patterns = {name: values.split(",") for name, _, values in terms}
        if unknown := self.patterns.keys() - set(Case._fields):
            raise ValueError(f"{min(unknown)} is no dimension")

    def matches(self, case: Case) -> bool:
        return all(
            any(fnmatchcase(getattr(case, name), pattern) for pattern in patterns)
            for name, patterns in self.patterns.items()
        )


def all_cases(language: str, ways: Ways, errors: Sequence[str]) -> list[Case]:
    cases = [Case(language, *values) for values in product(sorted(ways), *VALUES.values())]
    cases += [
        Case(language, way, "no", "no", "raises", "waits", "closed", *values)
        for way, *values in product(sorted(ways), VALUES["policy"], VALUES["client"], sorted(errors))
    ]
    return [case for case in cases if case.needs().isdisjoint(ways[case.way])]


def _combinations(case: Case) -> Iterator[Combination]:
    """The combinations that this case tests."""
    _, *values, error = case._asdict().items()
    way, timeout, fallback, work, caller, state, policy, client = values
    if not case.is_timed:
        yield error, policy, client
        # Only a node gets facts.
        if case.client == "node":
            yield error, way
        return
    if case.work == "progress":
        # It differs from hanging work only for a caller that stays until a time limit.
        if case.state != "open" and case.caller in _LATE_CALLERS:
            yield work, timeout, caller, state, policy, client
            if case.state == "closed":
                yield way, timeout, work, caller
        return
    if case.state == "open":
        # No work runs, so the case cannot stand for one with another state.
        others = (way, timeout, fallback, work, caller, policy, client)
        yield from ((state, *pair) for pair in combinations(others, 2))
        return
    yield from combinations(values, 3)
    # The rules for time limits and for siblings each depend on more than three dimensions.
    if case.lasts and case.caller in _LATE_CALLERS:
        yield way, timeout, work, caller
    if case.state == "half_open" and (case.caller, case.work) in (("many", "hangs"), ("group", "returns")):
        yield way, caller, work, state, client
        yield way, caller, work, state, timeout, fallback


def _with_few_ways_for_errors(cases: Sequence[Case]) -> list[Case]:
    """The facts of an error hardly depend on the way, so the errors take the ways in turn."""
    ways, errors = sorted({case.way for case in cases}), sorted({case.error for case in cases} - {NO_ERROR})
    step = ceil(len(ways) / _WAYS_OF_AN_ERROR)
    pairs = {(error, way) for number, error in enumerate(errors) for way in ways[number % step :: step]}
    return [case for case in cases if case.is_timed or (case.error, case.way) in pairs]


def covering(cases: Sequence[Case]) -> list[Case]:
    """Few cases that have each triple of values. The choice is greedy, and the same in each run."""
    having: dict[Combination, list[Case]] = defaultdict(list)
    for case in _with_few_ways_for_errors(cases):
        for combination in _combinations(case):
            having[combination].append(case)
    missing, chosen, chance = set(having), [], random.Random(0)
    for combination in sorted(having, key=lambda rare: len(having[rare])):
        if combination in missing:
            candidates = chance.choices(having[combination], k=_CANDIDATES)
            chosen.append(max(candidates, key=lambda case: len(missing.intersection(_combinations(case)))))
            missing.difference_update(_combinations(chosen[-1]))
    return chosen

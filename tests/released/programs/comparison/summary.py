"""Prints the differences of a language by their kind."""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence

from .cases import Case
from .differences import Change
from .kinds import Kind, unexplained


def _selector(cases: Sequence[Case], among: Sequence[Case]) -> str:
    """Names the dimensions in which these cases have only some of the values."""
    terms = []
    for index, name in enumerate(Case._fields):
        values = {case[index] for case in cases}
        if values != {case[index] for case in among}:
            terms.append(f"{name}={','.join(sorted(values))}")
    return " ".join(terms)


def _subject(case: Case, change: Change) -> str:
    """Differences with one cause mostly have one subject."""
    if change.aspect.startswith("effect") and change.aspect != "effect cancelled":
        return "the getters of an error"
    if case.has_siblings:
        return f"{'a task group' if case.caller == 'group' else 'many callers'} beside a probe"
    return f"{'hanging' if case.hangs else 'quick'} work in the way {case.way}"


def summarize(possible: Sequence[Case], found: Mapping[Case, list[Change]], kinds: list[Kind]) -> bool:
    """Returns whether each difference is explained."""
    for kind in kinds:
        if any(selector.matches(case) for selector in kind.cases for case in possible):
            number = sum(any(kind.explains(case, change) for change in found[case]) for case in found)
            print(f"  corrected in {number} cases: {kind.wrong_result}")
    subjects: dict[str, list[tuple[Case, Change]]] = defaultdict(list)
    for case, changes in found.items():
        for change in unexplained(kinds, case, changes):
            subjects[_subject(case, change)].append((case, change))
    for subject, differences in sorted(subjects.items()):
        cases = sorted({case for case, _ in differences})
        print(f"  DIFFERENT in {len(cases)} cases: {subject}\n    --only '{_selector(cases, possible)}'")
        for change, number in sorted(Counter(change for _, change in differences).items()):
            print(f"    {number:4} x {change}")
    return not subjects

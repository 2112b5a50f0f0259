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
    if not case.is_timed:
        return f"the error {case.error}"
    if change.aspect.startswith("effect") and change.aspect != "effect cancelled":
        return "the getters of an error"
    if case.has_siblings:
        return f"{'a task group' if case.caller == 'group' else 'many callers'} beside a probe"
    if case.work == "progress":
        return f"work that makes progress in the way {case.way}"
    return f"{'hanging' if case.lasts else 'quick'} work in the way {case.way}"


def review_kinds(possible: Sequence[Case], found: Mapping[Case, list[Change]], kinds: list[Kind]) -> bool:
    """Prints what each kind has explained. Returns false if one is certainly of no use."""
    are_used = True
    for kind in (kind for kind in kinds if kind.is_about(possible[0].language)):
        ran = list(filter(kind.covers, found))
        if number := sum(any(kind.explains(case, change) for change in found[case]) for case in ran):
            print(f"  corrected in {number} cases: {kind.wrong_result}")
        elif not any(map(kind.covers, possible)) or (ran and not any(case.can_be_disturbed for case in ran)):
            print(f"  UNUSED in {len(ran)} cases: {kind.wrong_result}")
            are_used = False
        elif ran:
            print(f"  not seen in {len(ran)} cases, perhaps by a race: {kind.wrong_result}")
    return are_used


def summarize(possible: Sequence[Case], found: Mapping[Case, list[Change]], kinds: list[Kind]) -> bool:
    """Returns whether each difference is explained."""
    subjects: dict[str, list[tuple[Case, Change]]] = defaultdict(list)
    for case, changes in found.items():
        for change in unexplained(kinds, case, changes):
            subjects[_subject(case, change)].append((case, change))
    for subject, differences in sorted(subjects.items()):
        cases = sorted({case for case, _ in differences})
        among = [case for case in possible if case.is_timed == cases[0].is_timed]
        print(f"  DIFFERENT in {len(cases)} cases: {subject}\n    --only '{_selector(cases, among)}'")
        for change, number in sorted(Counter(change for _, change in differences).items()):
            print(f"    {number:4} x {change}")
    return not subjects

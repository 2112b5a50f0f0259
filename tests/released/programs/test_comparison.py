"""The judgements of the runner, without programs."""

from itertools import combinations

import pytest

from comparison.cases import Case, Selector, all_cases, covering
from comparison.differences import Change, changes
from comparison.kinds import parse_kinds
from comparison.summary import summarize

CASE = Case("go", "execute", "yes", "no", "hangs", "waits", "closed", "adaptive", "node")
COUNTED = Change("counted", "1 ignored", "1 failure")
KINDS = """
[A hanging call was ignored]
upgrade = A hanging call counts
cases = language=go,java work=hangs
changes = counted: * ignored -> * failure
"""
UPGRADE = "**Upgrade** from 0.2.0.\n\n- A hanging\n  call counts.\n"


def test_a_short_run_has_each_triple_and_lets_its_work_run() -> None:
    def triples(cases: list[Case]) -> set[object]:
        return {triple for case in cases for triple in combinations(enumerate(case), 3)}

    cases = all_cases("go", {"execute": [], "allow": ["timeout", "cancel"]})
    chosen, admitted = covering(cases), Selector("state=closed,half_open").matches
    assert len(chosen) < len(cases) / 10
    assert triples(chosen) == triples(cases)
    assert triples([*filter(admitted, chosen)]) == triples([*filter(admitted, cases)])
    for lacking in ("timeout=yes", "caller=leaves-*"):
        assert {case.way for case in cases if Selector(lacking).matches(case)} == {"execute"}


@pytest.mark.parametrize(
    ("old", "new", "differs"),
    [("aaa", "bbb", True), ("aax", "bbx", True), ("aab", "bbb", False), ("aaa", "bba", False)],
)
def test_only_a_reproducible_difference_counts(old: str, new: str, differs: bool) -> None:
    found = changes([{"got": value} for value in old], [{"got": value} for value in new])
    assert found == ([Change("got", "a", "b")] if differs else [])


def test_a_race_in_one_aspect_hides_no_other() -> None:
    new = [{"ran": ran, "effect body": "some"} for ran in "12"]
    assert changes([{"ran": "2"}, {"ran": "1"}], new) == [Change("effect body", "none", "some")]


def test_a_kind_explains_only_its_cases_and_changes() -> None:
    kinds = parse_kinds(KINDS, UPGRADE, "0.2.0")
    assert summarize([CASE], {CASE: [COUNTED]}, kinds)
    assert not summarize([CASE], {CASE._replace(work="fails"): [COUNTED]}, kinds)
    assert not summarize([CASE], {CASE: [COUNTED, Change("got", "1 value", "1 timeout")]}, kinds)


@pytest.mark.parametrize(
    "changelog", [UPGRADE.replace("0.2.0", "0.1.0"), UPGRADE.replace("\n\n", "\n### Fixed\n")]
)
def test_the_notes_of_this_upgrade_name_each_kind(changelog: str) -> None:
    with pytest.raises(ValueError, match="lacks: A hanging call counts"):
        parse_kinds(KINDS, changelog, "0.2.0")

"""The judgements of the runner, without programs."""

from itertools import combinations, product

import pytest

from comparison.cases import Case, Selector, all_cases, covering
from comparison.differences import Change, changes
from comparison.kinds import parse_kinds
from comparison.reports import facts_by_circuit, judgement_of
from comparison.summary import review_kinds, summarize

CASE = Case("go", "execute", "yes", "no", "hangs", "waits", "closed", "adaptive", "node")
RAISES = CASE._replace(timeout="no", work="raises", error="status-404")
COUNTED = Change("counted", "1 ignored", "1 failure")
WAYS = {"execute": [], "allow": ["timeout", "cancel"]}
KINDS = """
[A hanging call was ignored]
upgrade = A hanging call counts
cases = language=go,java work=hangs
changes = counted: * ignored -> * failure
"""
UPGRADE = "**Upgrade** from 2.0.0.\n\n- A hanging\n  call counts.\n"


def test_a_short_run_has_each_triple_and_lets_its_work_run() -> None:
    def triples(cases: list[Case]) -> set[object]:
        return {triple for case in cases for triple in combinations(enumerate(case), 3)}

    cases = [case for case in all_cases("go", WAYS, []) if case.work != "progress"]
    chosen, admitted = covering(cases), Selector("state=closed,half_open").matches
    assert len(chosen) < len(cases) / 10
    assert triples(chosen) == triples(cases)
    assert triples([*filter(admitted, chosen)]) == triples([*filter(admitted, cases)])
    for lacking in ("timeout=yes", "caller=leaves-*"):
        assert {case.way for case in cases if Selector(lacking).matches(case)} == {"execute"}


def test_a_short_run_has_each_error_in_four_ways_with_a_node() -> None:
    ways = {str(number): WAYS["allow"] for number in range(8)}
    chosen = covering([case for case in all_cases("go", ways, "abc") if not case.is_timed])
    chosen = [case for case in chosen if case.client == "node"]
    assert {case.way for case in chosen} == set(ways)
    assert [len({case.way for case in chosen if case.error == error}) for error in "abc"] == [4, 4, 4]
    assert {(case.policy, case.error) for case in chosen} == set(product(("built-in", "adaptive"), "abc"))


def test_a_short_run_leaves_work_that_makes_progress_after_the_timeout() -> None:
    chosen = covering(all_cases("go", WAYS, []))
    for caller in ("leaves-late", "limit"):
        assert any(map(Selector(f"work=progress timeout=yes caller={caller}").matches, chosen))


def test_each_fact_is_an_aspect_of_its_circuit() -> None:
    def request(circuit: str, **facts: object) -> dict[str, object]:
        entry = {"class": "Error", "failures": 1, **facts}
        return {"items": [{"name": {"identifier": circuit}, "facts": [entry]}]}

    answer = request("a", status=404, codes=["missing", "Error"], timeout=False, duration_ms=7)
    group = request("b", members=[{"status": 404, "network": True}, {}])
    assert facts_by_circuit([answer, {}, answer, group]) == {
        "a": {"fact status": "404", "fact codes": "missing,Error"},
        "b": {"fact members": "{network=yes status=404},{}"},
    }


def test_the_class_and_the_meaning_are_aspects() -> None:
    status = {"last_classes": {"404": 1}, "last_meaning": "wrong_request"}
    assert judgement_of(status) == {"class": "404", "meaning": "wrong_request"}
    assert judgement_of({}) == {}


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
    kinds = parse_kinds(KINDS, UPGRADE, "2.0.0")
    assert summarize([CASE], {CASE: [COUNTED]}, kinds)
    assert not summarize([CASE], {CASE._replace(work="fails"): [COUNTED]}, kinds)
    assert not summarize([CASE], {CASE: [COUNTED, Change("got", "1 value", "1 timeout")]}, kinds)


@pytest.mark.parametrize(
    ("old", "new", "is_explained"),
    [
        ("many ignored", "2 failure", True),
        ("none", "1 failure", True),
        ("1 ignored", "1 failure, 1 success", False),
        ("1 failure, 1 ignored", "1 failure", False),
    ],
)
def test_a_change_has_alternatives_and_any_number(old: str, new: str, is_explained: bool) -> None:
    [kind] = parse_kinds(KINDS.replace("* ignored", "none | * ignored"), UPGRADE, "2.0.0")
    assert kind.explains(CASE, Change("counted", old, new)) == is_explained


@pytest.mark.parametrize(
    "change",
    ["*", "next *: 1 -> 2", "ran: * -> none", "ran: 1 -> 2 | *", "got: none -> *limit*", "got: 1 * -> none"],
)
def test_a_kind_cannot_accept_any_change(change: str) -> None:
    with pytest.raises(ValueError, match=r"must name one aspect|only for a number"):
        parse_kinds(KINDS.replace("counted: * ignored -> * failure", change), UPGRADE, "2.0.0")


@pytest.mark.parametrize(
    "cases",
    [
        "work=hangs",
        "language=* work=hangs",
        "language=go way=execute",
        "language=go work=h*",
        "language=go work=raises",
        "language=go error=none",
        "language=go error=status-*",
        "language=go work=hangs\n  language=java",
    ],
)
def test_a_kind_cannot_accept_any_case(cases: str) -> None:
    with pytest.raises(ValueError, match="must name the language"):
        parse_kinds(KINDS.replace("language=go,java work=hangs", cases), UPGRADE, "2.0.0")


@pytest.mark.parametrize(
    ("cases", "found", "passes"),
    [
        ("language=go error=status-404", {RAISES: [COUNTED]}, True),
        ("language=go error=status-404", {RAISES: []}, False),
        ("language=go error=misspelled", {RAISES: []}, False),
        # The case has not run, a race can have hidden the change, or the language is another.
        ("language=go error=status-404", {CASE: []}, True),
        ("language=go work=hangs", {CASE: []}, True),
        ("language=go error=status-404,timeout", {RAISES._replace(error="timeout"): []}, True),
        ("language=java error=status-404", {RAISES: []}, True),
    ],
)
def test_an_unused_kind_fails_where_that_is_certain(
    cases: str, found: dict[Case, list[Change]], passes: bool
) -> None:
    kinds = parse_kinds(KINDS.replace("language=go,java work=hangs", cases), UPGRADE, "2.0.0")
    assert review_kinds([CASE, RAISES], found, kinds) == passes


@pytest.mark.parametrize(
    "changelog", [UPGRADE.replace("2.0.0", "1.0.0"), UPGRADE.replace("\n\n", "\n### Fixed\n")]
)
def test_the_notes_of_this_upgrade_name_each_kind(changelog: str) -> None:
    with pytest.raises(ValueError, match="lacks: A hanging call counts"):
        parse_kinds(KINDS, changelog, "2.0.0")

"""Compares the clients of two commits. tests/released/programs/README.md has the details."""

import argparse
import asyncio
import sys
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path
from subprocess import CalledProcessError
from time import monotonic

from compare import COMMIT, RELEASE
from conformance.cluster import Cluster

from .builds import PROGRAMS, build, git
from .cases import Case, Selector, all_cases, covering
from .differences import Change, changes
from .kinds import Kind, parse_kinds, unexplained
from .program import Broken, Refused, started
from .summary import review_kinds, summarize
from .trial import Observation
from .waves import run_cases

# How often each pass runs the cases that still differ without an explanation. Each pass has new
# processes, because one process can always decide a race in the same way.
_PASSES = (1, 1, 2, 4, 4, 4)
_ADVICE = f"Mend or explain each difference, and remove unused explanations: see {PROGRAMS}/README.md"


def kinds_since(commit: str) -> list[Kind]:
    full = git("rev-parse", "--verify", f"{commit}^{{commit}}").decode()
    path = PROGRAMS.parent / COMMIT / "exceptions/differences.ini"
    if full.startswith(COMMIT) and path.exists():
        return parse_kinds(path.read_text(), Path("CHANGELOG.md").read_text(), RELEASE)
    return []


async def compare(
    language: str, paths: tuple[Path, Path], node: Cluster, kinds: list[Kind], options: argparse.Namespace
) -> bool:
    began = monotonic()
    async with started(paths[0]) as program:
        possible = all_cases(language, program.ways, program.errors)
    selected = list(filter(options.only.matches, possible))
    if not selected:
        raise ValueError(f"--only matches no case of {language}")
    cases = suspects = selected if options.long else covering(selected)
    found: dict[Case, list[Change]] = {}
    old: dict[Case, list[Observation]] = defaultdict(list)
    new: dict[Case, list[Observation]] = defaultdict(list)
    print(f"{language}: {len(cases)} of {len(possible)} cases")
    for repeats in _PASSES:
        async with started(paths[0]) as before, started(paths[1]) as after:
            trials = await run_cases(node, (before, after), suspects * repeats)
        for trial in trials:
            (old if trial.program is before else new)[trial.case].append(trial.observed)
        found |= {case: changes(old[case], new[case]) for case in suspects}
        suspects = [case for case in suspects if unexplained(kinds, case, found[case])]
        runs = f"{len(trials)} runs, {sum(trial.disturbed for trial in trials)} of them disturbed"
        print(f"  {monotonic() - began:.0f} s: {len(suspects)} cases are left after {runs}")
        if not suspects:
            break
    for case in sorted(cases) if options.verbose else []:
        print(case)
        for name, side in (("old", old), ("new", new)):
            for observed in side[case]:
                print(f"  {name} |", " | ".join(map(": ".join, observed.items())))
    # Another commit can lack a correction, and `--only` can leave out the cases that show it.
    are_used = review_kinds(possible, found, kinds) or bool(options.new or options.only.patterns)
    return summarize(possible, found, kinds) and are_used


def main() -> bool:
    languages = sorted(script.parent.name for script in PROGRAMS.glob("*/build"))
    parser = argparse.ArgumentParser(prog=str(PROGRAMS / "run"), description=__doc__)
    add = parser.add_argument
    add("languages", nargs="*", default=languages, metavar="LANGUAGE", help=", ".join(languages))
    add("--old", metavar="COMMIT", help="by default the last release")
    add("--new", metavar="COMMIT", help="by default the work tree")
    add("--only", type=Selector, default="", metavar="CASES", help="such as 'work=hangs,cleanup timeout=yes'")
    add("--long", action="store_true", help="run all cases, and not only each triple of values")
    add("--verbose", action="store_true", help="print each observation")
    add("--builds", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_intermixed_args()
    if unknown := set(options.languages) - set(languages):
        parser.error(f"{min(unknown)} has no program")

    kinds, passed = kinds_since(options.old), True
    for language in options.languages:
        old, new = (build(options.builds, language, commit) for commit in (options.old, options.new))
        if old and new:
            with ExitStack() as owner:
                node = Cluster(owner, nodes=1)
                passed &= asyncio.run(
                    compare(language, (old, new), node, kinds if old != new else [], options)
                )
    return passed


if __name__ == "__main__":
    try:
        sys.exit(0 if main() else _ADVICE)
    except (Broken, Refused, ValueError, CalledProcessError) as error:
        sys.exit(f"error: {error}")

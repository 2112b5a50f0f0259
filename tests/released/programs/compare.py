#!/usr/bin/env python3
"""Compares the results of the programs with their table. See ../README.md.

compare.py releases LANGUAGE   prints VERSION=COMMIT for each release that has this client
compare.py check LANGUAGE      reads lines of the form `VERSION | PROGRAM | RESULT`
"""

import sys
from pathlib import Path

ROWS = (Path(__file__).parent.parent / "releases.txt").read_text().splitlines()
COMMITS = {version: commit for version, commit, _ in (row.split() for row in ROWS if row[:1].isdigit())}
FIRST_RELEASES = {"python": "0.7.0", "java": "0.8.0"}
# The result for each program and version.
Results = dict[tuple[str, str], str]


def releases(language: str) -> list[str]:
    versions = list(COMMITS)
    return versions[versions.index(FIRST_RELEASES[language]) :]


def expected(language: str) -> Results:
    results: Results = {}
    program = ""
    for line in Path(__file__).with_name(f"{language}.txt").read_text().splitlines():
        if line.startswith(" "):
            versions, result, fault = map(str.strip, line.split("|"))
            if not fault or result == results[program, "today"]:
                sys.exit(f"{program}: a release's line needs another result than today's, and its fault")
            results |= {(program, version): result for version in versions.split()}
        elif line and not line.startswith("#"):
            program, result = map(str.strip, line.split("|"))
            results |= {(program, version): result for version in [*releases(language), "today"]}
    return results


def check(language: str) -> None:
    wanted = expected(language)
    rows = (map(str.strip, line.split("|")) for line in sys.stdin)
    found = {(program, version): result for version, program, result in rows}
    differences = [key for key in sorted(wanted.keys() | found.keys()) if wanted.get(key) != found.get(key)]
    for key in differences:
        print(f"{key[0]}, {key[1]}: {found.get(key, 'no result')} (the table has: {wanted.get(key)})")
    if differences:
        sys.exit(f"{len(differences)} results differ from tests/released/programs/{language}.txt")
    print(f"{len(found)} results agree with tests/released/programs/{language}.txt")


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["releases", language]:
            print(*(f"{version}={COMMITS[version]}" for version in releases(language)))
        case ["check", language]:
            check(language)
        case _:
            sys.exit(__doc__)

#!/usr/bin/env python3
"""Compares the results of the programs with their table. See ../README.md.

compare.py releases LANGUAGE   prints VERSION=COMMIT of the last release
compare.py check LANGUAGE      reads lines of the form `VERSION | PROGRAM | RESULT`
"""

import sys
from pathlib import Path

ROWS = (Path(__file__).parent.parent / "releases.txt").read_text().splitlines()
RELEASE, COMMIT, _ = [row for row in ROWS if row[:1].isdigit()][-1].split()
# The result for each program and version.
Results = dict[tuple[str, str], str]


def expected(language: str) -> Results:
    results: Results = {}
    program = ""
    for line in Path(__file__).with_name(f"{language}.txt").read_text().splitlines():
        if line.startswith(" "):
            version, result, fault = map(str.strip, line.split("|"))
            if version != RELEASE:
                sys.exit(f"{program}: only {RELEASE} runs, so delete the line of {version}")
            if not fault or result == results[program, "today"]:
                sys.exit(f"{program}: a release's line needs another result than today's, and its fault")
            results[program, RELEASE] = result
        elif line and not line.startswith("#"):
            program, result = map(str.strip, line.split("|"))
            results |= {(program, version): result for version in (RELEASE, "today")}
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
        case ["releases", _]:
            print(f"{RELEASE}={COMMIT}")
        case ["check", language]:
            check(language)
        case _:
            sys.exit(__doc__)

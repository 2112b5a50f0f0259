"""Prints the licenses of the libraries in the binary. The argument is the target triple."""

import json
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

NAMES = ("LICENSE", "LICENCE", "COPYING", "NOTICE", "UNLICENSE")
INTRODUCTION = """The binary brama contains the GNU C Library (LGPL-2.1-or-later, https://www.gnu.org/software/libc),
the Rust standard library (MIT OR Apache-2.0), and these Rust libraries, unchanged. Their sources are on
crates.io. scripts/package in the source of Brama links the binary again, also with another C library.
"""


def cargo(*arguments: str) -> str:
    return subprocess.run(
        ["cargo", *arguments, "--locked"], check=True, stdout=subprocess.PIPE
    ).stdout.decode()


def main(triple: str) -> None:
    tree = cargo("tree", "-p", "brama-cli", "-e", "normal,no-proc-macro", "--prefix=none", "--target", triple)
    used = {tuple(line.split()[:2]) for line in tree.splitlines()}
    packages = json.loads(cargo("metadata", "--format-version=1", "--filter-platform", triple))["packages"]
    owners: dict[str, list[str]] = defaultdict(list)
    print(INTRODUCTION)
    for package in packages:
        if package["source"] and (package["name"], f"v{package['version']}") in used:
            name = f"{package['name']} {package['version']}"
            print(f"{name}: {package['license'] or 'see below'}")
            # Some crates contain C libraries, with licenses of their own.
            for path in sorted(Path(package["manifest_path"]).parent.rglob("*")):
                if path.name.upper().startswith(NAMES) and path.is_file() and path.suffix != ".rs":
                    owners[path.read_text(errors="replace").strip()].append(name)
    for text, names in owners.items():
        print("", "=" * 80, *dict.fromkeys(names), "", text, sep="\n")


if __name__ == "__main__":
    main(sys.argv[1])

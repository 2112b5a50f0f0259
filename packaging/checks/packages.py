"""Checks the packages with the commands of docs/install.md. See `run`."""

import shutil
import sys
from pathlib import Path

import debian
import image
from containers import Network
from support import Page, run, step


def main(packages: Path, tools: Path) -> None:
    network, page = Network(), Page("install.md")
    with step("checksums"):
        shutil.copytree(packages, ".", dirs_exist_ok=True)
        run("sha256sum", "--check", "SHA256SUMS")
    image.check(network, page)
    debian.check(packages, tools / "debian", page)
    page.expect_all_taken()


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))

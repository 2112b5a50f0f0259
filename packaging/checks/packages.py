"""Checks the packages with the commands of install.md and deploy.md in the manual. See `run`."""

import os
import shutil
import sys
from pathlib import Path

import debian
import image
from containers import Network
from support import WORK, Page, attempt, expect, run, step


def main(packages: Path, tools: Path) -> None:
    network, page = Network(), Page("start/install.md")
    with step("checksums"):
        shutil.copytree(packages, ".", dirs_exist_ok=True)
        run("sha256sum", "--check", "SHA256SUMS")
    image.check(network, page)
    debian.check(packages, tools / "debian", page)
    page.expect_all_taken()
    with step("the binary needs neither /dev nor NSS modules"):
        check_bare_root()


def check_bare_root() -> None:
    root = WORK / "bare"
    (root / "etc").mkdir(parents=True)
    shutil.copy(os.environ["BRAMA_BIN"], root / "brama")
    (root / "etc/nsswitch.conf").write_text("hosts: missing\n")
    (root / "etc/hosts").write_text("127.0.0.1 db1.internal\n")
    run("chroot", root, "/brama", "init", "/cluster")
    problem = attempt("chroot", root, "/brama", "list", "--endpoints=db1.internal:1").stderr
    expect("connection refused" in problem, f"the binary follows nsswitch.conf: {problem}")


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))

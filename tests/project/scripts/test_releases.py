"""scripts/release, and when the README of a release is tested."""

import re
from pathlib import Path

import pytest

from checkout import Checkout


def test_the_version_is_set_in_all_declarations_and_nowhere_else(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, ".")
    [old] = re.findall(r'^version = "(.*)"', checkout.read("Cargo.toml"), re.M)
    foreign = f'[[package]]\nname = "zebra"\nversion = "{old}"\n'
    checkout.write("Cargo.lock", checkout.read("Cargo.lock") + foreign)
    checkout.commit()

    checkout.run("scripts/release --set 77.0.0")
    assert checkout.read("Cargo.lock").endswith(foreign)
    assert set(re.findall(r'name = "brama.*\nversion = "(.*)"', checkout.read("Cargo.lock"))) == {"77.0.0"}
    assert checkout.read("clients/typescript/package-lock.json").count('"77.0.0"') == 2
    left = checkout.run(f"git grep -IF {old} -- ':!*lock*' ':!Cargo.toml' ':!tests/released' || true")
    assert not re.findall(rf"""(?im)^.*(?:version["' :=>]*[:=>]["' ]*|brama[-\w]*[-_:]){old}.*""", left)

    checkout.run(f"scripts/release --set {old}")
    assert checkout.run("git status --porcelain") == ""


def test_a_release_is_frozen_or_leaves_the_tree_clean(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, ".")
    checkout.run("scripts/release --set 77.0.0")
    checkout.write("CHANGELOG.md", "# Changelog\n\n## 77.0.0, unreleased\n")
    checkout.write("crates/core/src/feature_level.rs", "    pub const LAST: Self = Self(77);\n")
    checkout.write("tests/released/next/commands.txt", "$ brama new\n")
    # Recording needs minutes of building. The test of the last transcript runs the same code.
    recorder = 'cp "$BRAMA_RECORDED_RELEASE"/transcript.txt "$BRAMA_RECORDED_RELEASE".txt; [ ! -e ~/broken ]'
    checkout.write("scripts/run-tests", f"#!/bin/sh\n{recorder}\n")
    checkout.install("brama", "echo brama 77.0.0")
    checkout.variables["BRAMA_OLD_BIN"] = f"{tmp_path}/bin/brama"
    checkout.write("../data/expected.json", '{"feature_level": 77}')
    checkout.run("tar --zstd -cf ../data.tar.zst -C .. data")
    release = "scripts/release 78.0.0 --data ../data.tar.zst"
    assert "has changes" in checkout.run(release, 2)
    checkout.commit()

    for arguments, message in {
        "78.0.0": "--data must name",
        "78.0.0 --data tests/released/format-9.tar.zst": "of format 77",
        "9.0.0": "must be above 77.0.0",
        "v78": "unexpected",
        "78.0.0 --commit HEAD~1": "is not version 77.0.0",
        "78.0.0 --commit nothing": "is no commit",
        "--set 0.9.0": "is released",
    }.items():
        assert message in checkout.run(f"scripts/release {arguments}", 2)
    checkout.run(f"touch ~/broken; {release}", 1)
    assert checkout.run("git status --porcelain; git tag") == ""

    checkout.run(f"rm ~/broken; {release}")
    commit = checkout.run("git rev-parse --short=8 v77.0.0").strip()
    assert checkout.read("tests/released/releases.txt").split()[-3:] == ["77.0.0", commit, "77"]
    assert checkout.run(". scripts/common.sh; echo $last_release").strip() == commit
    assert re.search(r"## 77.0.0, \d{4}-", checkout.run("git show v77.0.0:CHANGELOG.md"))
    assert "## 78.0.0, unreleased\n\n## 77.0.0, 2" in checkout.read("CHANGELOG.md")
    assert checkout.read(f"tests/released/{commit}/transcript.txt").endswith("$ brama new\n")
    checkout.run("cmp ../data.tar.zst tests/released/format-77.tar.zst && [ ! -e tests/released/next ]")
    assert checkout.run("ls tests/released/*/transcript.txt").count("transcript") == 1


@pytest.mark.parametrize(
    ("change", "is_tested"),
    [
        ("true", False),
        ("touch clients/java/code", False),
        ("sed -i s/1.0.0/1.1.0/ Cargo.toml clients/java/README.md", False),
        ("echo prose >> clients/java/README.md", False),
        ("sed -i s/install/remove/ clients/java/README.md", True),
        ("sed -i s/install/remove/ clients/java/brama-resilience4j/README.md", True),
    ],
)
def test_a_released_readme_runs_if_its_examples_differ(tmp_path: Path, change: str, is_tested: bool) -> None:
    checkout = Checkout(tmp_path)
    checkout.write("Cargo.toml", 'version = "1.0.0"\n')
    readme = "# Use\n\n```sh\ninstall 1.0.0\n```\n"
    for folder in ("clients/java", "clients/java/brama-resilience4j"):
        checkout.write(f"{folder}/README.md", readme)
    checkout.variables["RELEASE"] = checkout.commit()
    checkout.run(change)
    command = '. scripts/common.sh; released_readme java && cat "$README_FOLDER"/{,*/}README.md'
    assert (checkout.run(command, 0 if is_tested else 1) == 2 * readme) == is_tested

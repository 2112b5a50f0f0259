"""scripts/release, and which tests of a release run."""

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
    checkout.write("tests/released/next/exceptions/go.txt", "TestA: uses internals\nTestB: was wrong\n")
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
    assert checkout.read(f"tests/released/{commit}/exceptions/go.txt") == "TestA: uses internals\n"
    checkout.run("cmp ../data.tar.zst tests/released/format-77.tar.zst && [ ! -e tests/released/next ]")
    assert checkout.run("ls tests/released/*/transcript.txt").count("transcript") == 1


@pytest.mark.parametrize(
    ("change", "left"),
    [
        ("true", ""),
        ("touch c/test_new", ""),
        ("sed -i s/1.0.0/1.1.0/ Cargo.toml c/README.md", ""),
        ("echo prose >> c/README.md", ""),
        ("echo more >> c/test_a", "test_a"),
        ("git mv c/test_b c/test_c", "test_b"),
        ("echo more >> c/helper", "test_a test_b"),
        ("touch c/new_helper", "test_a test_b"),
        ("sed -i s/install/remove/ c/README.md", "test_a test_b"),
    ],
)
def test_a_released_test_runs_if_it_or_a_helper_differs(tmp_path: Path, change: str, left: str) -> None:
    checkout = Checkout(tmp_path)
    checkout.write("Cargo.toml", 'version = "1.0.0"\n')
    checkout.write("c/README.md", "# Use\n\n```sh\ninstall 1.0.0\n```\n")
    checkout.run("touch c/{helper,test_a,test_b}")
    checkout.variables["RELEASE"] = checkout.commit()
    checkout.run(change)
    remove = "unpack_clients c ~/old c; remove_repeated_tests ~/old 'c/test_*' c"
    checkout.run(f". scripts/common.sh; {remove}", 0 if left else 1)
    assert sorted(file.name for file in tmp_path.glob("old/c/test_*")) == left.split()

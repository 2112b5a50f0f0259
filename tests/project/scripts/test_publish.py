"""scripts/publish, with a `gh` that records its request."""

from pathlib import Path

import pytest

from checkout import Checkout

CHANGELOG = """# Changelog

## 7.1.0, 2030-01-02

See [the steps](pages/upgrade.md#steps) and [a standard](https://example.com/a).

### Fixed

## 7.0.0, 2030-01-01

An older change.
"""
PUBLISH = "GITHUB_REPOSITORY=owner/name scripts/publish"


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    checkout = Checkout(tmp_path)
    checkout.write("Cargo.toml", 'version = "7.1.0"\n')
    checkout.write("CHANGELOG.md", CHANGELOG)
    checkout.install("gh", 'printf "%s\\n" "$@" > "$HOME/arguments"; cat > "$HOME/notes"')
    for folder, name in (("program", "brama.deb"), ("the clients", "client.whl")):
        checkout.write(f"{folder}/{name}", name)
        checkout.run(f"cd '{folder}' && sha256sum {name} > SHA256SUMS")
    return checkout


def test_a_release_has_the_listed_files_their_checksums_and_its_notes(checkout: Checkout) -> None:
    checkout.write("program/unlisted", "")
    checkout.run(f"{PUBLISH} v7.1.0 program 'the clients'")

    arguments = checkout.read("../arguments").splitlines()
    assert arguments[:6] == ["release", "create", "v7.1.0", "--repo", "owner/name", "--verify-tag"]
    files = [Path(argument) for argument in arguments if argument.startswith("/")]
    assert sorted(file.name for file in files) == ["SHA256SUMS", "brama.deb", "client.whl"]
    verified = checkout.run(f"cd '{files[0].parent}' && sha256sum --check SHA256SUMS")
    assert verified.splitlines() == ["brama.deb: OK", "client.whl: OK"]
    assert checkout.read("../notes").strip() == (
        "See [the steps](https://github.com/owner/name/blob/v7.1.0/pages/upgrade.md#steps)"
        " and [a standard](https://example.com/a).\n\n### Fixed"
    )


@pytest.mark.parametrize(
    ("change", "arguments", "problem"),
    [
        (":", "v7.0.0 program", "Cargo.toml has the version 7.1.0"),
        (":", "--check 7.1.0", "Cargo.toml has the version 7.1.0"),
        ("sed -i s/2030-01-02/unreleased/ CHANGELOG.md", "--check v7.1.0", "no date for 7.1.0"),
        ("echo >> program/brama.deb", "v7.1.0 program", "does not match its SHA256SUMS"),
        (":", "v7.1.0 program missing", "does not match its SHA256SUMS"),
        (":", "v7.1.0 program program", "two folders have brama.deb"),
        (":", "v7.1.0", "scripts/publish TAG FOLDER"),
    ],
)
def test_nothing_is_published_after_a_mistake(
    checkout: Checkout, change: str, arguments: str, problem: str
) -> None:
    checkout.run(change)
    assert problem in checkout.run(f"{PUBLISH} {arguments}", 2)
    assert not (checkout.home / "arguments").exists()


def test_a_check_publishes_nothing(checkout: Checkout) -> None:
    checkout.run("scripts/publish --check v7.1.0")
    assert not (checkout.home / "arguments").exists()

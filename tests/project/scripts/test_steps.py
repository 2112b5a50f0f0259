"""Which steps scripts/test runs, which results it reuses, and what it prints."""

import re
import signal
import time
from pathlib import Path

import pytest

from checkout import Checkout

# Each step notes that it ran, and then does what ~/NAME.sh says. That file is no input.
STEPS = """
work() { echo "$1" >> ~/ran; if [ -e ~/"$1".sh ]; then source ~/"$1".sh; fi; }
step standard unit work unit
step computing build-it work build-it
step computing audit work audit
needs=build-it ignores="docs tests/steps.sh" step waiting client work client
step long soak work soak
"""
REPEATED = ["build-it", "client"]


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    checkout = Checkout(tmp_path)
    checkout.write("tests/steps.sh", STEPS)
    checkout.write("docs/page", "text")
    checkout.write("src/code", "code")
    checkout.commit()
    # Most of the time of a run would go into asking these for their versions.
    for tool in ("java", "node", "npm", "rustc", "dpkg-query"):
        checkout.install(tool, f"cat ~/{tool}-version")
        checkout.write(f"../{tool}-version", f"{tool} 1\n")
    checkout.write("../.cache/brama/tools/lint/installed", "lint==1\n")
    # A failed run keeps its temporary folder, so that must not be in memory.
    checkout.install("df", "echo 0")
    checkout.variables["TMPDIR"] = str(tmp_path)
    return checkout


def ran(checkout: Checkout, command: str = "scripts/test client", code: int = 0) -> list[str]:
    checkout.write("../ran", "")
    checkout.run(command, code)
    return sorted(checkout.read("../ran").split())


def test_a_clean_clone_reuses_a_pass_and_builds_nothing(checkout: Checkout) -> None:
    assert ran(checkout) == REPEATED
    checkout.run("git clone --quiet . ../clone && echo more >> ../clone/docs/page")
    checkout.install("new-tool", "")
    assert ran(checkout, "TERM=vt100 ../clone/scripts/test client") == []
    assert re.search(r"^reused +client +passed with the same", checkout.run("scripts/test client"), re.M)


def test_each_changed_input_repeats_a_step(checkout: Checkout) -> None:
    assert ran(checkout) == REPEATED
    for change in (
        "echo more >> src/code",
        "chmod +x src/code",
        "git mv src/code src/moved",
        "rm src/moved",
        "mkdir docs2 && touch 'docs2/nové jméno'",
        "sed -i 's/work client/& more/' tests/steps.sh",
        "echo 2 > ~/rustc-version",
        "echo 2 > ~/dpkg-query-version",
        "echo true >> ~/bin/df",
        "echo lint==2 > ~/.cache/brama/tools/lint/installed",
    ):
        checkout.run(change)
        assert ran(checkout) == REPEATED, change
        assert ran(checkout) == [], change
    assert ran(checkout, "ANY_VARIABLE=1 scripts/test client") == REPEATED


def test_only_extended_steps_with_declared_inputs_are_reused(checkout: Checkout) -> None:
    assert ran(checkout, ".ci/run") == ["audit", *REPEATED, "unit"]
    assert ran(checkout, ".ci/run") == ["audit", "unit"]
    assert ran(checkout, ".ci/run --fresh") == ["audit", *REPEATED, "unit"]
    assert ran(checkout, "CI=true scripts/test --long") == ["audit", *REPEATED, "soak", "unit"]


@pytest.mark.parametrize(
    ("step", "script", "code"),
    [
        ("client", "false; true", 1),
        ("client", "kill -KILL $BASHPID", 1),
        ("client", "skip part 'it needs a program'", 0),
        ("build-it", "skip part 'it needs the history'", 0),
        ("client", "sleep 1; echo other > src/code; printf code > src/code", 0),
    ],
)
def test_an_incomplete_run_replaces_a_pass(checkout: Checkout, step: str, script: str, code: int) -> None:
    assert ran(checkout) == REPEATED
    checkout.write(f"../{step}.sh", script)
    assert ran(checkout, "scripts/test --fresh client", code) == REPEATED
    checkout.write(f"../{step}.sh", "")
    assert ran(checkout) == REPEATED


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGKILL])
def test_an_interrupted_step_is_not_reused(checkout: Checkout, number: signal.Signals) -> None:
    # The step ends with 0, as a server does.
    script = "trap 'exit 0' TERM; touch ~/began; until [ -e ~/killed ]; do sleep 0.1 || true; done"
    checkout.write("../client.sh", script)
    with checkout.start("exec env --default-signal scripts/test client") as process:
        while not (checkout.home / "began").exists():
            assert process.poll() is None
            time.sleep(0.05)
        process.send_signal(number)
        assert process.wait(60) != 0
        checkout.write("../killed", "")
        output, _ = process.communicate(timeout=60)
    assert number == signal.SIGKILL or "interrupted: client" in output
    assert ran(checkout) == REPEATED


def test_nothing_is_reused_without_git(checkout: Checkout) -> None:
    checkout.run("rm -rf .git")
    assert ran(checkout) == ran(checkout) == REPEATED


def test_a_failed_build_blocks_only_the_steps_that_need_it(checkout: Checkout) -> None:
    checkout.write("../build-it.sh", "false")
    assert ran(checkout, "scripts/test --extended", 1) == ["audit", "build-it"]


def test_a_killed_lane_fails_the_run(checkout: Checkout) -> None:
    checkout.write("../build-it.sh", "kill -KILL 0")
    assert ran(checkout, "scripts/test --extended", 1) == ["build-it"]


def test_a_result_that_a_full_disk_has_lost_fails_the_run(checkout: Checkout) -> None:
    checkout.write("../unit.sh", "false")
    checkout.write("../audit.sh", ': > "$state/unit.result"')
    assert "steps: 1 passed, 1 failed" in checkout.run("scripts/test unit audit", 1)


def test_failures_are_printed_and_the_log_has_each_test(checkout: Checkout) -> None:
    checkout.write("../unit.sh", "echo 'test a ... ok'; echo 'test b ... FAILED'; false")
    checkout.write("../audit.sh", "echo details; sleep 1")
    output = checkout.run("scripts/test unit audit", 1)
    for line in ("test b ... FAILED", "  scripts/test unit", "steps: 1 passed, 1 failed, 0 skipped"):
        assert line in output.splitlines()
    for text in ("test a ... ok", "details"):
        assert text not in output
        assert text in checkout.read("target/logs/unit.log")
    assert re.search(r"^ok +audit +[1-9]\d* s, processor +0 s$", output, re.M)
    assert "\x1b" not in output


def test_ci_accepts_only_expected_skips(checkout: Checkout) -> None:
    checkout.write("../audit.sh", "skip 'known vulnerabilities' 'out of reach'")
    assert "skipped: known vulnerabilities: out of reach" in checkout.run("CI=true scripts/test audit")
    checkout.write("../audit.sh", "skip other reason")
    checkout.run("CI=true scripts/test audit", 1)


def test_a_wrong_name_runs_nothing(checkout: Checkout) -> None:
    for name in ("clent", "''", "'*'", "@", "--all"):
        assert ran(checkout, f"scripts/test unit {name}", 2) == []


def test_the_workflow_has_each_step_of_ci(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, "tests/steps.sh", ".github", "Cargo.toml")
    workflow = checkout.read(".github/workflows/ci.yml")
    listed = re.findall(r"^(\S+) +(?:standard|extended) ", checkout.run("scripts/test --list"), re.M)
    hosted = " ".join(re.findall(r"steps: (.*) }", workflow)).split()
    # A step installs its own packages too.
    assert sorted([*hosted, "packages"]) == sorted(listed)
    pinned = re.findall(r'rust-version = "(.*)"', checkout.read("Cargo.toml"))
    assert set(re.findall(r"image: rust:(.*)-", workflow)) == set(pinned)


def test_the_readme_command_the_audit_and_new_seeds_are_never_reused(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, "tests/steps.sh")
    declared = ". scripts/common.sh; . scripts/steps.sh; . tests/steps.sh"
    reused = set(checkout.run(f"{declared}; echo ${{!step_ignores[@]}}").split())
    extended = set(re.findall(r"^(\S+) +extended ", checkout.run("scripts/test --list"), re.M))
    assert reused == extended - {"dependencies", "packages", "random-faults", "random-properties"}


@pytest.mark.parametrize(
    ("version", "cargo", "code"),
    [(100, "true", 0), (100, "echo warning: x", 1), (101, "echo warning: x", 0), (101, "false", 1)],
)
def test_only_warnings_of_a_newer_clippy_pass(
    checkout: Checkout, version: int, cargo: str, code: int
) -> None:
    checkout.write("Cargo.toml", 'rust-version = "1.100"\n')
    checkout.install("clippy-driver", f"echo 'clippy 0.1.{version} (59807616e 2026-04-14)'")
    checkout.install("cargo", cargo)
    checkout.run("scripts/lint --clippy", code)


def test_the_demo_needs_only_standard_programs_and_options(checkout: Checkout) -> None:
    for program in ("awk", "dirname", "grep"):
        checkout.install(program, f'case " $*" in *" -"*) exit 9 ;; esac; exec /usr/bin/{program} "$@"')
    checkout.install("cargo", 'echo "cargo $1"')
    checkout.run("mkdir -p target/debug && ln -s /bin/echo target/debug/brama-demo")
    output = checkout.run("PATH=~/bin /bin/bash scripts/demo").splitlines()
    assert output[1:] == ["cargo build", f"--brama {checkout.folder}/target/debug/brama --config config"]

"""Which steps scripts/test runs, which results it reuses, and what it prints."""

import json
import re
import signal
import time
from pathlib import Path

import pytest

from checkout import Checkout

# Each step notes that it ran, and then does what ~/NAME.sh says. That file is no input.
STEPS = """
work() { echo "$1" >> ~/ran; if [ -e ~/"$1".sh ]; then source ~/"$1".sh; fi; }
step standard spare unit work unit
step build spare build-it work build-it
step extended spare audit work audit
needs=build-it ignores="docs tests/steps.sh" step extended 50 client work client
step long alone soak work soak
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


def test_a_killed_step_fails_the_run(checkout: Checkout) -> None:
    checkout.write("../build-it.sh", "kill -KILL 0")
    assert ran(checkout, "scripts/test --extended", 1) == ["audit", "build-it"]


@pytest.mark.parametrize(
    ("first", "second", "overlap"),
    [
        ("step extended 100", "step extended 100", True),
        ("step extended 100", "step extended 101", False),
        ("step extended 900", "step extended spare", True),
        ("step extended spare", "step extended 900", True),
        ("step extended alone", "step extended spare", False),
        ("step extended 1", "step extended alone", False),
        ("locks='x y' step extended 1", "locks=y step extended spare", False),
        ("locks=x step extended 1", "locks=y step extended 1", True),
        ("step build 1", "needs=a step extended 1", False),
    ],
)
def test_steps_overlap_while_they_fit(checkout: Checkout, first: str, second: str, overlap: bool) -> None:
    checkout.install("nproc", "echo 2")
    # If they may overlap, the first waits for the second. Otherwise the second gets time to start.
    wait = "until [ -e ~/b ]; do sleep 0.1; done" if overlap else "sleep 1; [ ! -e ~/b ]"
    checkout.write("tests/steps.sh", f"a() {{ {wait}; }}\n{first} a a\n{second} b touch ~/b\n")
    assert "steps: 2 passed" in checkout.run("scripts/test --extended")


def test_small_steps_do_not_overtake_a_large_one(checkout: Checkout) -> None:
    checkout.install("nproc", "echo 2")
    steps = [f"step extended {cpu} {name} work {name}" for name, cpu in {"a": 100, "b": 200, "c": 10}.items()]
    checkout.write("tests/steps.sh", "\n".join([STEPS.splitlines()[1], *steps]))
    checkout.run("scripts/test --extended")
    assert checkout.read("../ran").split() == ["a", "b", "c"]


def test_the_standard_steps_use_the_quick_build_until_there_is_another(checkout: Checkout) -> None:
    checkout.write("../unit.sh", 'echo "${BRAMA_PROFILE:-test}" >> ~/ran')
    assert "dev" in ran(checkout, "scripts/test")
    assert "test" in ran(checkout, "scripts/test unit audit")
    assert "test" in ran(checkout, ".ci/run")
    checkout.install("cargo", "")
    checkout.run(". scripts/common.sh; debug_cargo build")
    assert "test" in ran(checkout, "scripts/test")
    assert "dev" in ran(checkout, "BRAMA_PROFILE=dev scripts/test")


def test_a_result_that_a_full_disk_has_lost_fails_the_run(checkout: Checkout) -> None:
    checkout.write("../unit.sh", "false")
    lose = 'until [ -s "$state/unit.result" ]; do sleep 0.1; done; : > "$state/unit.result"'
    checkout.write("../audit.sh", lose)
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
    assert re.search(r"^ok +audit +[1-9]\d* s, CPU +0 s, ended at +0:\d\d$", output, re.M)
    assert "\x1b" not in output


def test_ci_accepts_only_expected_skips(checkout: Checkout) -> None:
    checkout.write("../audit.sh", "skip 'known vulnerabilities' 'out of reach'")
    assert "skipped: known vulnerabilities: out of reach" in checkout.run("CI=true scripts/test audit")
    checkout.write("../audit.sh", "skip other reason")
    checkout.run("CI=true scripts/test audit", 1)


def test_a_wrong_name_runs_nothing(checkout: Checkout) -> None:
    for name in ("clent", "''", "'*'", "@", "--all"):
        assert ran(checkout, f"scripts/test unit {name}", 2) == []


def test_the_workflow_has_each_step(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, "tests/steps.sh", ".github", "Cargo.toml")
    workflow, listing = checkout.read(".github/workflows/ci.yml"), checkout.run("scripts/test --list")
    rows = re.findall(r"steps: (.*?)(, weekly: true)? }", workflow)
    # A step installs its own packages too.
    for suites, is_weekly, implied in (("standard|extended", False, ["packages"]), ("long", True, [])):
        hosted = " ".join(steps for steps, weekly in rows if bool(weekly) == is_weekly).split()
        assert sorted(hosted + implied) == sorted(re.findall(rf"^(\S+) +(?:{suites}) ", listing, re.M))
    pinned = re.findall(r'rust-version = "(.*)"', checkout.read("Cargo.toml"))
    assert set(re.findall(r"image: rust:(.*)-", workflow)) == set(pinned)


def test_the_readme_command_the_audit_and_new_seeds_are_never_reused(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path, "tests/steps.sh")
    declared = ". scripts/common.sh; . scripts/steps.sh; . tests/steps.sh"
    reused = set(checkout.run(f"{declared}; echo ${{!step_ignores[@]}}").split())
    extended = set(re.findall(r"^(\S+) +extended ", checkout.run("scripts/test --list"), re.M))
    assert reused == extended - {"dependencies", "packages", "random-faults", "random-properties"}


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ("true", "CI runs all 2 Rust tests"),
        ("sed -i '1i long ^scenarios::b' tests/groups", "tests/jepsen-like:faults scenarios::b"),
        ("sed -i 's/^step extended 1 scenarios/step long 1 scenarios/' tests/steps.sh", "scenarios::b"),
        ("sed -i /upgrade/d tests/steps.sh", "no step runs the scenario upgrade"),
    ],
)
def test_a_scenario_must_be_in_a_step_of_ci(tmp_path: Path, change: str, message: str) -> None:
    checkout = Checkout(tmp_path, "tests/groups", "tests/project/scripts/completeness")
    steps = "step extended 1 {0} scripts/run-tests 1 '^scenarios .*{1}'\n"
    upgrade = "step extended 1 upgrade scripts/faults upgrade\n"
    checkout.write("tests/steps.sh", steps.format("scenarios", "::") + steps.format("more", "::a") + upgrade)
    artifact = {
        "manifest_path": f"{checkout.folder}/tests/jepsen-like/Cargo.toml",
        "target": {"kind": ["test"], "name": "faults"},
        "profile": {"test": True},
        "features": [],
        "executable": "/debug/../../../bin/faults",
    }
    checkout.write("target/tests-tools.json", json.dumps(artifact, separators=(",", ":")) + "\n")
    checkout.install("faults", "echo 'scenarios::a: test'; echo 'scenarios::b: test'")
    checkout.install("rustc", "")
    checkout.run(f"mkdir target/debug; {change}")
    with checkout.start("BRAMA_BUILT=1 tests/project/scripts/completeness") as process:
        assert message in process.communicate(timeout=60)[0]
    assert (process.returncode == 0) == (change == "true")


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

"""The conformance suite fails copies of this client that have one fault each."""

import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

import brama


class Fault(NamedTuple):
    file: str
    right: str
    wrong: str
    scenario: str
    finding: str


FAULTS = {
    "reused sequence": Fault(
        "_session/reporter.py", "self._sequence += 1", "pass", "sessions/each batch*", "'totals'|acknowledged"
    ),
    "retry in a new session": Fault(
        "_session/reporter.py",
        "if error.maybe_applied:",
        "if self._new_session():",
        "sessions/*without a reply*",
        "'totals'",
    ),
    "ignored generation": Fault(
        "_admission/outcomes.py",
        'item["generation"] = self.generation',
        "pass",
        "generations/a late failure*",
        "'state': 'open'",
    ),
    "lost permit": Fault(
        "_admission/outcomes.py",
        'item["permit_id"] = self.permit',
        "pass",
        "probes/an ignored*",
        "'probes_in_flight': 1",
    ),
    "all failures sampled": Fault(
        "_admission/recorder/recorder.py",
        "self._state.report.failure_factor if",
        "1e300 if",
        "fleet/*alike",
        "'bias'",
    ),
}


@pytest.mark.parametrize("fault", FAULTS.values(), ids=list(FAULTS))
def test_the_suite_finds(fault: Fault, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("BRAMA_FAILED", raising=False)  # This failure is none of the whole run.
    shutil.copytree(Path(brama.__file__).parent, tmp_path / "brama")
    file = tmp_path / "brama" / fault.file
    assert file.read_text().count(fault.right) == 1
    file.write_text(file.read_text().replace(fault.right, fault.wrong))
    driver = ["env", f"PYTHONPATH={tmp_path}", sys.executable, str(Path(__file__).with_name("driver.py"))]
    suite = [sys.executable, "-m", "conformance", "--only", fault.scenario, "--", *driver]
    result = subprocess.run(suite, stdout=subprocess.PIPE, text=True, timeout=300)
    assert result.returncode == 1
    assert re.search(f", found .*({fault.finding})", result.stdout), result.stdout

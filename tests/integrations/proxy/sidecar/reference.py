"""The manual lists the flags, the metrics and the error codes that the proxy has."""

import re
from pathlib import Path

from .page import TEXT, command_of
from .programs import bank
from .stage import Stage


def section(page: str) -> str:
    return Path(f"docs/reference/{page}.md").read_text("utf-8").split("\n## Proxy\n")[1].split("\n## ")[0]


def found(pattern: str, text: str) -> set[object]:
    return set(re.findall(pattern, text, re.MULTILINE))


def check(stage: Stage) -> None:
    flag = r"^ +(?:-\w, )?(--[\w-]+)"
    common = found(flag, stage.brama("--help")) - {"--timeout"}
    flags = found(flag, stage.brama("proxy", "--help")) - common
    assert flags == found(r"^\| `(--[\w-]+)", section("cli")), flags

    metrics = stage.proxy([*command_of("payments"), "--scope=reference"], stage.upstream(bank)).metrics()
    assert found(r"^# TYPE (\w+) (\w+)", metrics) == found(
        r"^\| `(\w+)` \|.*?\| (\w+) \|", section("metrics")
    )
    assert found(r'error="(\w+)"', metrics) == found(r"^\| \d{3} \| `(\w+)`", TEXT), metrics

"""The table of expected results."""

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

NONE = "-"


class Row(NamedTuple):
    language: str
    library: str
    answer: str
    outcome: str
    meaning: str
    code: str
    error_class: str


def read(path: Path) -> list[Row]:
    lines = (line for line in path.read_text().splitlines() if line and not line.startswith("#"))
    return [Row(*line.split(maxsplit=len(Row._fields) - 1)) for line in lines]


def show(rows: Sequence[Row]) -> str:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return "\n".join("  ".join(map(str.ljust, row, widths, strict=True)).rstrip() for row in rows)

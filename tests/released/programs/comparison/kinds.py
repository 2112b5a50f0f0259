"""The kinds of differences that correct a wrong result of a release."""

import re
from configparser import ConfigParser
from dataclasses import dataclass
from fnmatch import fnmatchcase

from .cases import Case, Selector
from .differences import Change


@dataclass(frozen=True)
class Kind:
    wrong_result: str
    cases: tuple[Selector, ...]
    changes: tuple[str, ...]

    def explains(self, case: Case, change: Change) -> bool:
        return any(selector.matches(case) for selector in self.cases) and any(
            fnmatchcase(str(change), pattern) for pattern in self.changes
        )


def parse_kinds(text: str, changelog: str, version: str) -> list[Kind]:
    """Raises `ValueError` unless the notes for an upgrade from `version` name each kind."""
    notes = re.search(rf"^\*\*Upgrade\*\* from {re.escape(version)}\b.*?(?=^#|\Z)", changelog, re.M | re.S)
    upgrade = " ".join(notes[0].split()) if notes else ""
    sections = ConfigParser(interpolation=None)
    sections.read_string(text)
    kinds = []
    for name in sections.sections():
        section = sections[name]
        if set(section) != {"upgrade", "cases", "changes"} or not all(section.values()):
            raise ValueError(f"[{name}] needs exactly `upgrade`, `cases` and `changes`")
        if " ".join(section["upgrade"].split()) not in upgrade:
            raise ValueError(f'"Upgrade from {version}" in CHANGELOG.md lacks: {section["upgrade"]}')
        cases, changes = (filter(None, section[key].splitlines()) for key in ("cases", "changes"))
        kinds.append(Kind(name, tuple(map(Selector, cases)), tuple(changes)))
    return kinds


def unexplained(kinds: list[Kind], case: Case, changes: list[Change]) -> tuple[Change, ...]:
    return tuple(change for change in changes if not any(kind.explains(case, change) for kind in kinds))

"""The kinds of differences that correct a wrong result of a release."""

import re
from collections.abc import Mapping
from configparser import ConfigParser
from dataclasses import dataclass

from .cases import NO_ERROR, VALUES, Case, Selector
from .differences import Change

_NAME = re.compile(r"[\w-]+")
_CHANGE = re.compile(r"([a-z_]+(?: [a-z_]+)?): (.+) -> (.+)")
# The only wildcard stands for the number before a word, as in `* rejected`.
_ANY_NUMBER = re.compile(r"(?<!\S)\*(?= [a-z])")


@dataclass(frozen=True)
class Kind:
    wrong_result: str
    cases: tuple[Selector, ...]
    changes: tuple[re.Pattern[str], ...]

    def is_about(self, language: str) -> bool:
        return any(language in selector.patterns["language"] for selector in self.cases)

    def covers(self, case: Case) -> bool:
        return any(selector.matches(case) for selector in self.cases)

    def explains(self, case: Case, change: Change) -> bool:
        return self.covers(case) and any(pattern.fullmatch(str(change)) for pattern in self.changes)


def parse_kinds(text: str, changelog: str, version: str) -> list[Kind]:
    """Raises `ValueError` if a kind is too wide, or the "Upgrade" from `version` lacks it."""
    notes = re.search(rf"^\*\*Upgrade\*\* from {re.escape(version)}\b.*?(?=^#|\Z)", changelog, re.M | re.S)
    upgrade = " ".join(notes[0].split()) if notes else ""
    sections = ConfigParser(interpolation=None)
    sections.read_string(text)
    kinds = []
    for name in sections.sections():
        try:
            kinds.append(_kind(name, sections[name]))
        except ValueError as error:
            raise ValueError(f"[{name}] {error}") from None
        if (quote := " ".join(sections[name]["upgrade"].split())) not in upgrade:
            raise ValueError(f'"Upgrade from {version}" in CHANGELOG.md lacks: {quote}')
    return kinds


def unexplained(kinds: list[Kind], case: Case, changes: list[Change]) -> tuple[Change, ...]:
    return tuple(change for change in changes if not any(kind.explains(case, change) for kind in kinds))


def _kind(name: str, section: Mapping[str, str]) -> Kind:
    if set(section) != {"upgrade", "cases", "changes"} or not all(section.values()):
        raise ValueError("needs exactly `upgrade`, `cases` and `changes`")
    cases, changes = (filter(None, section[key].splitlines()) for key in ("cases", "changes"))
    return Kind(name, tuple(map(_selector, cases)), tuple(map(_pattern, changes)))


def _selector(line: str) -> Selector:
    selector = Selector(line)
    languages, works, errors = (selector.patterns.get(name, ["*"]) for name in ("language", "work", "error"))
    names_work = set(works) <= set(VALUES["work"])
    names_error = all(map(_NAME.fullmatch, errors)) and NO_ERROR not in errors
    if not (all(map(_NAME.fullmatch, languages)) and (names_work or names_error)):
        raise ValueError(f"must name the language, and the work or the error, without `*`: {line}")
    return selector


def _pattern(line: str) -> re.Pattern[str]:
    if not (match := _CHANGE.fullmatch(line)):
        raise ValueError(f"must name one aspect and its values, as in `state: closed -> open`: {line}")
    aspect, *sides = match.groups()
    if any("*" in _ANY_NUMBER.sub("", side) for side in sides):
        raise ValueError(f"may use `*` only for a number, as in `* rejected`: {line}")
    old, new = (
        "|".join("(?:1|2|many)".join(map(re.escape, value.split("*"))) for value in side.split(" | "))
        for side in sides
    )
    return re.compile(f"{aspect}: (?:{old}) -> (?:{new})")

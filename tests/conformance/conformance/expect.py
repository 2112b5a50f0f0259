"""Compares answers with what a scenario expects, and waits for conditions."""

import re
import time
from collections.abc import Callable
from typing import Any

Json = dict[str, Any]
PATIENCE = 40.0
_OPERATORS: dict[str, Callable[[Any, Any], bool]] = {
    "$min": lambda found, limit: found >= limit,
    "$max": lambda found, limit: found <= limit,
    "$has": lambda found, part: part in found,
    "$lacks": lambda found, part: part not in found,
    "$matches": lambda found, pattern: bool(re.search(pattern, found)),
    "$ends": lambda found, end: found[-len(end) :] == end,
}


def matches(found: Any, expected: Any) -> bool:
    """Objects match if the expected fields do. All else must be equal."""
    if not isinstance(expected, dict):
        return bool(found == expected)
    return found is not None and all(
        _OPERATORS[key](found, value) if key in _OPERATORS else matches(found.get(key), value)
        for key, value in expected.items()
    )


def until(read: Callable[[], Any], expected: Any = True, patience: float = PATIENCE) -> Any:
    """Reads until the value matches, and returns it. Without patience, it reads once."""
    deadline, pause = time.monotonic() + patience, 0.005
    while not matches(found := read(), expected):
        if time.monotonic() >= deadline:
            if isinstance(found, dict):
                found = {key: found[key] for key in (*expected, "error") if key in found}
            raise AssertionError(f"expected {expected}, found {found}")
        time.sleep(pause)
        pause = min(2 * pause, 0.1)
    return found

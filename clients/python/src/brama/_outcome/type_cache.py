"""Caches what depends only on the type of an error or a result."""

from collections.abc import Callable
from functools import wraps

# Some libraries make types while they run.
_MAX_TYPES = 512


def cached_by_type[T](function: Callable[[type], T]) -> Callable[[type], T]:
    # The keys are ids, because a type need not be hashable. Each entry keeps its id in use.
    entries: dict[int, tuple[T, type]] = {}

    @wraps(function)
    def cached(kind: type) -> T:
        if not (entry := entries.get(id(kind))):
            if len(entries) >= _MAX_TYPES:
                entries.clear()
            entry = entries[id(kind)] = function(kind), kind
        return entry[0]

    return cached

"""The options of a program that say how the calls of a circuit count."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal

from ._settings import Reasons

Outcome = Literal["success", "failure", "ignored", "rejected"]
Matcher = Callable[[Exception], bool]
# Gives a reason or a class. None stands for the client's own.
Namer = Callable[[Exception], str | None]


@dataclass(frozen=True, kw_only=True)
class Rules:
    """See `Client` and `Client.circuit`."""

    exclude: Matcher | None = None
    ignore: Matcher | None = None
    reason: Namer | None = None
    classify: Namer | None = None
    reasons: Reasons = "text"
    timeout: float | None = None
    drop_limit: float | None = None
    on_call: Callable[[Any, Outcome, float], object] | None = None

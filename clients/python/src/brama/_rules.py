"""The options of a program that say how the calls of a circuit count.

A pickled circuit names this module, so it stays outside `_outcome`, whose classifier applies it.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal

from ._errors import Rejected
from ._settings import Reasons

Outcome = Literal["success", "failure", "ignored", "rejected"]
Matcher = Callable[[Exception], bool]
# A function that gives a reason or a class. With None, the client chooses one.
Namer = Callable[[Exception], str | None]
# Gets the outcome of one call, its seconds, and its rejection if it has one.
Observer = Callable[[Outcome, float, Rejected | None], None]


@dataclass(frozen=True, kw_only=True)
class Rules:
    """See `Client` and `Client.circuit`."""

    exclude: Matcher | None = None
    ignore: Matcher | None = None
    reason: Namer | None = None
    classify: Namer | None = None
    reasons: Reasons = "type"
    timeout: float | None = None
    stream_timeout: float | None = None
    drop_limit: float | None = None
    on_call: Callable[[Any, Outcome, float], object] | None = None
    # Gets the circuit when a call begins.
    telemetry: Callable[[Any], Observer] | None = None

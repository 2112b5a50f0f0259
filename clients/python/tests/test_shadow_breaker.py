"""The pauses of an offline breaker that has inherited its opening."""

from math import inf

import pytest

from brama._admission.shadow_breaker import ShadowBreaker
from brama._admission.view import OfflineRules

COUNT = {"failures": 5, "open_ms": 60_000}
RATE = {"rate": 0.5, "min_calls": 5, "window_ms": 10_000, "open_ms": 60_000}


@pytest.mark.parametrize(
    ("offline", "gap", "held", "probes"),
    [
        (COUNT, 1, True, [55, 60, 120, 180]),
        (COUNT, 1, False, [55, 60, 65, 70, 75, 124, 184]),
        (COUNT, 30, False, [60, 90, 120, 150, 180]),
        (RATE, 1, False, [55, 60, 65, 70, 75, 124, 184]),
        (RATE, 10, False, list(range(60, 200, 10))),
        ({"failures": 5, "open_ms": 2000}, 1, True, list(range(55, 200, 2))),
        ({"failures": 5}, 1, False, [55]),
    ],
)
def test_probes_of_a_dead_dependency(
    offline: dict[str, float], gap: int, held: bool, probes: list[int]
) -> None:
    """The circuit opens at 0 s, and the offline breaker is ready for a probe at 55 s."""
    shadow, rules, retry_at, made = ShadowBreaker(), OfflineRules(offline), 55.0, []
    if held:
        shadow.open(rules, 0)
    for now in range(0, 200, gap):
        shadow.add(1, now >= retry_at, rules, now)
        if now >= retry_at:
            made.append(now)
            retry_at = shadow.retry_at(rules, now)
    assert made == probes
    shadow.close()
    assert shadow.retry_at(rules, 0) in (min(rules.open, 5), inf)

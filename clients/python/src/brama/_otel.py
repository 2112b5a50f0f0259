"""Gives calls to OpenTelemetry: "OpenTelemetry" in docs/reference/clients.md.

Only `Client(opentelemetry=True)` imports this module.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from opentelemetry import metrics, trace

from ._errors import Rejected
from ._rules import Observer, Outcome
from ._settings import VERSION

_BUCKETS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 120, 300)
# Empty until a client knows. A gauge that is merely set would vanish after its first export.
_online: list[metrics.Observation] = []
_meter = metrics.get_meter("brama", VERSION)
_calls = _meter.create_counter("brama.calls", description="Guarded calls, including rejected ones")
_durations = _meter.create_histogram(
    "brama.call.duration", "s", "Duration of admitted calls", explicit_bucket_boundaries_advisory=_BUCKETS
)
_meter.create_observable_gauge("brama.online", [lambda _: _online], description="1 while online, else 0")


def on_connectivity(own_hook: Callable[[bool], object] | None, is_online: bool) -> None:
    _online[:] = [metrics.Observation(int(is_online))]
    if own_hook:
        own_hook(is_online)


def begin_call(circuit: Any) -> Observer:
    """Takes the span now, because a stream can end in another context."""
    return partial(_end_call, circuit, trace.get_current_span())


def _end_call(
    circuit: Any, span: trace.Span, outcome: Outcome, seconds: float, rejected: Rejected | None
) -> None:
    attributes = {"brama.circuit": circuit.name, "brama.outcome": outcome}
    if rejected:
        attributes["brama.rejection.cause"] = rejected.shedding_cause or rejected.cause
    measured = attributes | ({"brama.scope": circuit.scope} if circuit.scope else {})
    _calls.add(1, measured)
    if not rejected:
        _durations.record(seconds, measured)
    if span.is_recording():
        span.set_attributes(attributes)
        if rejected:
            span.set_attribute("brama.rejection.circuit", circuit.name)
            span.add_event("brama.rejected", measured)

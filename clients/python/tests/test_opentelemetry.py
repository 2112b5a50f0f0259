"""OpenTelemetry, with the in-memory exporters of its SDK."""

import pickle
import sys
from collections.abc import Iterator
from typing import Any

import pytest
from opentelemetry import metrics
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import Tracer
from test_limited import show
from test_shedding import passes

import brama
from brama import Client, ConfigError
from conformance.expect import until
from support import run

Tracing = tuple[Tracer, InMemorySpanExporter]


@pytest.fixture(scope="module")
def reader() -> InMemoryMetricReader:
    metrics.set_meter_provider(MeterProvider([reader := InMemoryMetricReader()]))
    return reader


@pytest.fixture
def tracing() -> Tracing:
    provider = TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(SimpleSpanProcessor(exporter := InMemorySpanExporter()))
    return provider.get_tracer("test"), exporter


def points(reader: InMemoryMetricReader, name: str, circuit: str | None = None) -> list[Any]:
    data = reader.get_metrics_data()
    found = data.resource_metrics[0].scope_metrics[0].metrics if data else []
    every: list[Any] = [point for metric in found if metric.name == name for point in metric.data.data_points]
    return [point for point in every if point.attributes.get("brama.circuit") == circuit]


def test_a_failover_leaves_the_cause_on_the_span(reader: InMemoryMetricReader, tracing: Tracing) -> None:
    (tracer, exporter), outcomes = tracing, list[str]()
    client = Client(
        standalone=True, opentelemetry=True, on_call=lambda _c, outcome, _s: outcomes.append(outcome)
    )
    first = show(client.circuit("first", scope="eu"), shedding={"share": 0}, rejection={"cause": "quota"})
    with tracer.start_as_current_span("request"):
        assert (passes(first), passes(client.circuit("second"))) == (False, True)
    [span] = exporter.get_finished_spans()
    assert span.attributes == {
        "brama.circuit": "second",
        "brama.outcome": "success",
        "brama.rejection.cause": "quota",
        "brama.rejection.circuit": "first",
    }
    rejection = {
        "brama.circuit": "first",
        "brama.scope": "eu",
        "brama.outcome": "rejected",
        "brama.rejection.cause": "quota",
    }
    assert [(event.name, event.attributes) for event in span.events] == [("brama.rejected", rejection)]
    assert [(point.value, point.attributes) for point in points(reader, "brama.calls", "first")] == [
        (1, rejection)
    ]
    assert points(reader, "brama.call.duration", "first") == []
    [duration] = points(reader, "brama.call.duration", "second")
    assert (duration.count, duration.explicit_bounds[-1], outcomes) == (1, 300, ["rejected", "success"])


def test_a_stream_counts_once_on_the_span_of_its_admission(
    reader: InMemoryMetricReader, tracing: Tracing
) -> None:
    def answer() -> Iterator[int]:
        yield 1
        raise OSError

    tracer, exporter = tracing
    circuit = pickle.loads(pickle.dumps(Client(standalone=True, opentelemetry=True).circuit("stream")))
    with tracer.start_as_current_span("request"):
        stream = circuit.call(answer)
        with tracer.start_as_current_span("reader"), pytest.raises(OSError):  # noqa: PT011
            list(stream)
    assert {span.name: span.attributes for span in exporter.get_finished_spans()} == {
        "reader": {},
        "request": {"brama.circuit": "stream", "brama.outcome": "failure"},
    }
    assert [point.value for point in points(reader, "brama.calls", "stream")] == [1]


@pytest.mark.usefixtures("client")
def test_each_export_says_whether_the_client_is_online(reader: InMemoryMetricReader) -> None:
    changes = list[bool]()
    with Client(opentelemetry=True, on_connectivity=changes.append, unreachable_after=60) as client:
        client.health()
        until(lambda: changes, [True])
        assert [points(reader, "brama.online")[0].value for _ in range(2)] == [1, 1]


def test_other_programs_do_not_import_it() -> None:
    program = "import brama, sys; brama.Client(standalone=True).circuit('a').call(int); print(*sys.modules)"
    assert "opentelemetry" not in run(program)


def test_a_missing_package_is_explained(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "opentelemetry", None)
    monkeypatch.delitem(sys.modules, "brama._otel", raising=False)
    monkeypatch.delattr(brama, "_otel", raising=False)
    with pytest.raises(ConfigError, match=r"brama-client\[otel\]"):
        Client(standalone=True, opentelemetry=True)

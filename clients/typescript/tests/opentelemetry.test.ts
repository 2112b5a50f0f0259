/** What the in-memory exporters of the OpenTelemetry SDK get. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { context, metrics } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import {
  AggregationTemporality,
  type Histogram,
  InMemoryMetricExporter,
  MeterProvider,
  PeriodicExportingMetricReader,
} from "@opentelemetry/sdk-metrics";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";

import { CircuitBreaker, Client } from "../src/index.js";
import { instrument } from "../src/opentelemetry.js";
import { Cluster, until } from "./support.js";

const logger = { debug: String, info: String, warn: String };
const spans = new InMemorySpanExporter();
const provider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter: spans })] });
const tracer = provider.getTracer("test");
context.setGlobalContextManager(new AsyncLocalStorageContextManager());

test("a span explains a rejection that a fallback hides", async () => {
  const client = new Client({ standalone: true, logger });
  instrument(client);
  const first = new CircuitBreaker(() => "first", { client, name: "first" });
  first.fallback(() => client.circuit("second").call(() => "second"));
  const { gate } = first.circuit;
  Object.assign(gate.state, { feed: { offlineAt: Infinity, awaitUntil: 0, need: () => 0 } });
  gate.onView({ name: gate.name, admit: "all", shedding: { share: 0 }, rejection: { cause: "quota" } }, true);
  await tracer.startActiveSpan("request", (span) => first.fire().finally(() => span.end()));
  await provider.forceFlush();
  const [span, ...others] = spans.getFinishedSpans();
  assert.deepEqual(span?.attributes, {
    "brama.circuit": "second",
    "brama.outcome": "success",
    "brama.rejection.cause": "quota",
    "brama.rejection.circuit": "first",
  });
  assert.deepEqual(
    span.events.map(({ name, attributes }) => [name, attributes]),
    [
      [
        "brama.rejected",
        { "brama.circuit": "first", "brama.outcome": "rejected", "brama.rejection.cause": "quota" },
      ],
    ],
  );
  assert.deepEqual([span.status.code, others], [0, []]);
});

test("a stream marks the span in which it was admitted", async () => {
  spans.reset();
  const client = new Client({ standalone: true, logger });
  instrument(client);
  const [call, opening] = await tracer.startActiveSpan(
    "opening",
    async (span) => [await client.circuit("model").acquire(), span] as const,
  );
  call.item();
  tracer.startActiveSpan("reading", (span) => [call.fail("broken"), span.end()]);
  opening.end();
  await provider.forceFlush();
  assert.deepEqual(
    spans.getFinishedSpans().map(({ name, attributes }) => [name, attributes]),
    [
      ["reading", {}],
      ["opening", { "brama.circuit": "model", "brama.outcome": "failure" }],
    ],
  );
});

test("the metrics count calls beside the program's own hook", async (t) => {
  const exporter = new InMemoryMetricExporter(AggregationTemporality.CUMULATIVE);
  const meters = new MeterProvider({ readers: [new PeriodicExportingMetricReader({ exporter })] });
  metrics.setGlobalMeterProvider(meters);
  const seen: string[] = [];
  const { options } = await Cluster.start();
  const client = new Client({ ...options, logger, onCall: (_circuit, outcome) => seen.push(outcome) });
  t.after(() => Promise.all([client.close(), meters.shutdown()]));
  instrument(client);
  const circuit = client.circuit("pay", { scope: "eu" });
  await circuit.call(String);
  await circuit.open();
  await assert.rejects(circuit.call(String));
  await until(() => !!client.runtime.online);
  await meters.forceFlush();
  const all = exporter
    .getMetrics()
    .at(-1)
    ?.scopeMetrics.find(({ scope }) => scope.name === "brama")?.metrics;
  const points = (name: string): unknown[][] | undefined =>
    all
      ?.find(({ descriptor }) => descriptor.name === name)
      ?.dataPoints.map(({ attributes, value }) => [attributes, value]);
  const pay = { "brama.circuit": "pay", "brama.scope": "eu" };
  assert.deepEqual(points("brama.calls"), [
    [{ ...pay, "brama.outcome": "success" }, 1],
    [{ ...pay, "brama.outcome": "rejected", "brama.rejection.cause": "open" }, 1],
  ]);
  const durations = points("brama.call.duration")?.map(([, value]) => value as Histogram);
  assert.deepEqual(
    durations?.map(({ count, buckets }) => [count, buckets.boundaries.at(-1)]),
    [[1, 300]],
  );
  assert.deepEqual([points("brama.online"), seen], [[[{}, 1]], ["success", "rejected"]]);
});

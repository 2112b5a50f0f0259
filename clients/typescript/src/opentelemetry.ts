/**
 * Sends a client's calls to OpenTelemetry. Only this module loads `@opentelemetry/api`, and no
 * other one imports it. See "OpenTelemetry" in docs/reference/clients.md.
 *
 * @module brama-client/opentelemetry
 */

import { type Attributes, metrics, trace } from "@opentelemetry/api";

import { Client } from "./client.js";

const SECONDS = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 120, 300];

/**
 * Records the metrics of a client, and marks the current span of each call. Call it after the
 * OpenTelemetry SDK has started, because it takes the global meter provider.
 */
export function instrument(client = Client.shared): void {
  const meter = metrics.getMeter("brama");
  const calls = meter.createCounter("brama.calls");
  const advice = { explicitBucketBoundaries: SECONDS };
  const durations = meter.createHistogram("brama.call.duration", { unit: "s", advice });
  const online = meter.createGauge("brama.online");
  const { runtime } = client;
  if (runtime.online !== undefined) online.record(Number(runtime.online));
  runtime.context.settings.telemetry = {
    onConnectivity: (isOnline) => online.record(Number(isOnline)),
    begin({ name, scope }) {
      const span = trace.getActiveSpan();
      return (outcome, duration, cause) => {
        const result = { "brama.circuit": name, "brama.outcome": outcome };
        const attributes: Attributes = { ...result };
        if (scope !== undefined) attributes["brama.scope"] = scope;
        if (cause) attributes["brama.rejection.cause"] = cause;
        else durations.record(duration / 1000, attributes);
        calls.add(1, attributes);
        if (!span?.isRecording()) return;
        span.setAttributes(result);
        if (!cause) return;
        span.setAttributes({ "brama.rejection.cause": cause, "brama.rejection.circuit": name });
        span.addEvent("brama.rejected", attributes);
      };
    },
  };
}

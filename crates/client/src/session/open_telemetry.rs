//! Exports the calls of a client through the API of OpenTelemetry. All clients use the names of
//! "OpenTelemetry" in docs/reference/clients.md.

use std::time::Duration;

use brama_core::CircuitName;
use opentelemetry::metrics::{Counter, Gauge, Histogram, Meter};
use opentelemetry::trace::TraceContextExt;
use opentelemetry::{Context, KeyValue};

use crate::outcome::ending::CallOutcome;
use crate::session::hooks::Telemetry;
use crate::types::call_error::Rejection;

/// In seconds. The default buckets of OpenTelemetry are meant for milliseconds.
const BUCKETS: [f64; 15] = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0,
];

#[derive(Clone, Debug)]
pub(crate) struct OpenTelemetry {
    calls: Counter<u64>,
    duration: Histogram<f64>,
    online: Gauge<u64>,
    context: Context,
}

impl OpenTelemetry {
    pub(crate) fn new(meter: &Meter) -> Self {
        let duration = meter.f64_histogram("brama.call.duration").with_unit("s");
        let online = meter.u64_gauge("brama.online").build();
        online.record(0, &[]);
        Self {
            calls: meter.u64_counter("brama.calls").build(),
            duration: duration.with_boundaries(BUCKETS.into()).build(),
            online,
            context: Context::new(),
        }
    }

    /// Adds the circuit and the outcome to the span, and returns the attributes for the metrics.
    fn mark(&self, circuit: &CircuitName, outcome: CallOutcome) -> Vec<KeyValue> {
        let mut attributes = vec![
            KeyValue::new("brama.circuit", circuit.identifier.to_string()),
            KeyValue::new("brama.outcome", outcome.name()),
        ];
        self.context.span().set_attributes(attributes.iter().cloned());
        attributes
            .extend((circuit.scope.iter()).map(|scope| KeyValue::new("brama.scope", scope.to_string())));
        attributes
    }
}

impl Telemetry for OpenTelemetry {
    fn in_current_span(&self) -> Box<dyn Telemetry> {
        Box::new(Self {
            context: Context::current(),
            ..self.clone()
        })
    }

    fn on_end(&self, circuit: &CircuitName, outcome: CallOutcome, duration: Duration) {
        let attributes = self.mark(circuit, outcome);
        self.calls.add(1, &attributes);
        self.duration.record(duration.as_secs_f64(), &attributes);
    }

    fn on_rejection(&self, circuit: &CircuitName, rejection: &Rejection) {
        let cause = (rejection.shedding_cause).map_or(rejection.cause.name(), |cause| cause.name());
        let cause = KeyValue::new("brama.rejection.cause", cause);
        let mut attributes = self.mark(circuit, CallOutcome::Rejected);
        attributes.push(cause.clone());
        self.calls.add(1, &attributes);
        let (span, name) = (self.context.span(), circuit.identifier.to_string());
        span.set_attributes([cause, KeyValue::new("brama.rejection.circuit", name)]);
        span.add_event("brama.rejected", attributes);
    }

    fn on_connectivity(&self, is_online: bool) {
        self.online.record(is_online.into(), &[]);
    }
}

//! What the proxy counts, and the page for Prometheus.

use std::fmt::Write as _;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use brama_client::{CallOutcome, CircuitName};

use crate::problem::Kind;

const OUTCOMES: [CallOutcome; 4] = [
    CallOutcome::Success,
    CallOutcome::Failure,
    CallOutcome::Ignored,
    CallOutcome::Rejected,
];

#[derive(Debug, Default)]
pub(crate) struct Metrics {
    calls: [AtomicU64; OUTCOMES.len()],
    errors: [AtomicU64; Kind::ALL.len()],
    pub(crate) connections: AtomicU64,
    pub(crate) running_calls: AtomicU64,
}

impl Metrics {
    pub(crate) fn count_call(&self, outcome: CallOutcome) {
        if let Some(at) = OUTCOMES.iter().position(|known| *known == outcome) {
            self.calls[at].fetch_add(1, Relaxed);
        }
    }

    pub(crate) fn count_error(&self, kind: Kind) {
        self.errors[kind as usize].fetch_add(1, Relaxed);
    }

    /// The text format of Prometheus.
    pub(crate) fn page(&self, circuit: &CircuitName, is_connected: bool) -> String {
        // A name has no control characters.
        let escaped = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"");
        let scope = escaped(circuit.scope.as_deref().unwrap_or_default());
        let labels = format!("circuit=\"{}\",scope=\"{scope}\"", escaped(&circuit.identifier));
        let mut page = String::new();
        let mut family = |name: &str, help: &str, samples: Vec<(String, u64)>| {
            let kind = if name.ends_with("_total") {
                "counter"
            } else {
                "gauge"
            };
            // Writing to a text cannot fail.
            let _ = writeln!(
                page,
                "# HELP brama_proxy_{name} {help}\n# TYPE brama_proxy_{name} {kind}"
            );
            for (label, value) in samples {
                let _ = writeln!(page, "brama_proxy_{name}{{{labels}{label}}} {value}");
            }
        };
        let calls = OUTCOMES.iter().zip(&self.calls);
        let calls =
            calls.map(|(outcome, count)| (format!(",outcome=\"{}\"", outcome.name()), count.load(Relaxed)));
        family(
            "calls_total",
            "Calls that have ended, by their outcome.",
            calls.collect(),
        );
        let errors = Kind::ALL.map(|kind| {
            let label = format!(",error=\"{}\"", kind.status_and_code().1);
            (label, self.errors[kind as usize].load(Relaxed))
        });
        family(
            "errors_total",
            "Error responses that the proxy has made itself.",
            errors.into(),
        );
        for (name, help, value) in [
            (
                "connections",
                "Open connections of callers.",
                self.connections.load(Relaxed),
            ),
            (
                "running_calls",
                "Admitted calls without an outcome.",
                self.running_calls.load(Relaxed),
            ),
            (
                "cluster_connected",
                "Whether the cluster decides about calls.",
                is_connected.into(),
            ),
        ] {
            family(name, help, vec![(String::new(), value)]);
        }
        page
    }
}

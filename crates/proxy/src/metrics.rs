//! What the proxy counts, and the page for Prometheus.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use brama_client::{CallOutcome, CircuitName, RejectionCause};
use parking_lot::Mutex;

use crate::problem::Kind;

const OUTCOMES: [CallOutcome; 4] = [
    CallOutcome::Success,
    CallOutcome::Failure,
    CallOutcome::Ignored,
    CallOutcome::Rejected,
];

const CAUSES: [RejectionCause; 9] = [
    RejectionCause::Open,
    RejectionCause::HalfOpen,
    RejectionCause::Forced,
    RejectionCause::Suspended,
    RejectionCause::Shedding,
    RejectionCause::Ramp,
    RejectionCause::Hold,
    RejectionCause::Offline,
    RejectionCause::Unanswered,
];

/// The cause of a rejection at the cap on running calls.
pub(crate) const TOO_MANY_CALLS: &str = "too_many_calls";

/// The counts of one circuit. They outlast a reload.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    calls: [AtomicU64; OUTCOMES.len()],
    rejections: [AtomicU64; CAUSES.len() + 1],
    errors: [AtomicU64; Kind::ALL.len()],
    /// By the dependency that has taken the rejected requests.
    fallbacks: Mutex<BTreeMap<CircuitName, u64>>,
    pub(crate) connections: AtomicU64,
    pub(crate) running_calls: AtomicU64,
}

impl Metrics {
    pub(crate) fn count_call(&self, outcome: CallOutcome) {
        if let Some(at) = OUTCOMES.iter().position(|known| *known == outcome) {
            self.calls[at].fetch_add(1, Relaxed);
        }
    }

    /// Also counts the call.
    pub(crate) fn count_rejection(&self, cause: &'static str) {
        self.count_call(CallOutcome::Rejected);
        if let Some(at) = causes().iter().position(|known| *known == cause) {
            self.rejections[at].fetch_add(1, Relaxed);
        }
    }

    pub(crate) fn count_fallback(&self, to: &CircuitName) {
        *self.fallbacks.lock().entry(to.clone()).or_default() += 1;
    }

    pub(crate) fn count_error(&self, kind: Kind) {
        self.errors[kind as usize].fetch_add(1, Relaxed);
    }
}

/// What the pages for operators show of a circuit.
pub(crate) struct Shown {
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) is_refused: bool,
}

/// The text format of Prometheus.
pub(crate) fn page(circuits: &BTreeMap<CircuitName, Shown>, is_connected: bool) -> String {
    // A name has no control characters.
    let escaped = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"");
    let mut page = String::new();
    let mut family = |name: &str, help: &str, samples: &dyn Fn(&Shown) -> Vec<(String, u64)>| {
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
        for (circuit, shown) in circuits {
            let scope = escaped(circuit.scope.as_deref().unwrap_or_default());
            let labels = format!("circuit=\"{}\",scope=\"{scope}\"", escaped(&circuit.identifier));
            for (label, value) in samples(shown) {
                let _ = writeln!(page, "brama_proxy_{name}{{{labels}{label}}} {value}");
            }
        }
    };
    let by = |label: &str, values: &[&str], counts: &[AtomicU64]| {
        let sample = |(value, count): (_, &AtomicU64)| (format!(",{label}=\"{value}\""), count.load(Relaxed));
        values.iter().zip(counts).map(sample).collect()
    };
    let one = |value: u64| vec![(String::new(), value)];
    family("calls_total", "Calls that have ended, by their outcome.", &|it| {
        by("outcome", &OUTCOMES.map(CallOutcome::name), &it.metrics.calls)
    });
    family("rejections_total", "Rejected calls, by their cause.", &|it| {
        by("cause", &causes(), &it.metrics.rejections)
    });
    let help = "Rejected calls that a fallback has taken.";
    family("fallbacks_total", help, &|it| {
        let sample = |(to, count): (&CircuitName, &u64)| {
            (format!(",upstream=\"{}\"", escaped(&to.to_string())), *count)
        };
        it.metrics.fallbacks.lock().iter().map(sample).collect()
    });
    let help = "Error responses that the proxy has made itself.";
    let codes = Kind::ALL.map(|kind| kind.status_and_code().1);
    family("errors_total", help, &|it| {
        by("error", &codes, &it.metrics.errors)
    });
    family("connections", "Open connections of callers.", &|it| {
        one(it.metrics.connections.load(Relaxed))
    });
    family("running_calls", "Admitted calls without an outcome.", &|it| {
        one(it.metrics.running_calls.load(Relaxed))
    });
    let help = "Whether the proxy reaches a cluster that can decide.";
    family("cluster_connected", help, &|_| one(is_connected.into()));
    let help = "Whether the cluster has refused the circuit.";
    family("circuit_refused", help, &|it| one(it.is_refused.into()));
    page
}

fn causes() -> [&'static str; CAUSES.len() + 1] {
    std::array::from_fn(|at| CAUSES.get(at).map_or(TOO_MANY_CALLS, |cause| cause.name()))
}

//! Metrics for the facade `metrics`. They are updated when outcomes are put into a report and when
//! a state changes, never by a call of a closed circuit.
//!
//! crates/client/REFERENCE.md lists them.

use brama_core::CircuitName;
use brama_core::command::ReportItem;

/// Outcomes, with the labels `scope`, `circuit` and `outcome`.
const OUTCOMES: &str = "brama_client_outcomes_total";
/// 1 while the client is offline, else 0.
const DEGRADED: &str = "brama_client_degraded";
/// 0: closed, or not registered any more. 1: half-open. 2: open. With the labels `scope` and
/// `circuit`.
const STATE: &str = "brama_client_circuit_state";

pub(crate) fn add_outcomes(item: &ReportItem) {
    // A stream counts once, at its end.
    let streams = item.details.as_ref().map_or_default(|details| details.streams);
    let successes = item.summary.successes - streams.first_items + streams.completed;
    let counts = [
        ("success", successes),
        ("failure", item.summary.failures),
        ("ignored", item.summary.ignored),
        ("slow", item.summary.slow),
        ("rejected", item.summary.rejected),
    ];
    for (outcome, count) in counts {
        if count > 0 {
            let (scope, circuit) = labels(&item.name);
            metrics::counter!(OUTCOMES, "scope" => scope, "circuit" => circuit, "outcome" => outcome)
                .increment(count);
        }
    }
}

pub(crate) fn set_state(name: &CircuitName, state: u8) {
    let (scope, circuit) = labels(name);
    metrics::gauge!(STATE, "scope" => scope, "circuit" => circuit).set(f64::from(state));
}

fn labels(name: &CircuitName) -> (String, String) {
    let scope = name.scope.as_deref().unwrap_or_default();
    (scope.to_owned(), name.identifier.to_string())
}

pub(crate) fn set_degraded(is_degraded: bool) {
    metrics::gauge!(DEGRADED).set(if is_degraded { 1.0 } else { 0.0 });
}

//! Chooses how often clients report to a circuit that computes its rates from its last N calls.
//!
//! Such a *window of calls* is exact only if the calls of all clients arrive in about their true
//! order, which needs a report after each tenth of the window. With a window of 100, a client with
//! 500 calls per second would send 50 reports per second.
//!
//! The order matters only while calls fail. So clients report once per second, until the circuit is
//! [*strained*](is_strained).

use brama_core::policy::{Window, relevance};
use brama_core::{CircuitName, Machine};
use brama_proto::v1;

/// The interval of reports while a circuit is not strained, in milliseconds. Clients use the same
/// interval for a circuit whose window is a time of 10 seconds or more.
const RELAXED_REPORT_MS: u32 = 1000;
/// The shortest run that strains a circuit. A shorter run can occur by chance.
const MIN_RUN: u32 = 5;
/// A rate strains a circuit only if the window has at least this many failed or slow calls. Fewer
/// can occur by chance.
const MIN_BAD_CALLS: u64 = 3;

/// The run that strains a circuit with a window of this many calls.
fn straining_run(window: u32) -> u32 {
    (window / 10).max(MIN_RUN)
}

/// Whether the circuit is strained: it has a window of calls, and either a run of failures, or a
/// rate of failed or slow calls of at least half the threshold.
pub(crate) fn is_strained(machine: &Machine, name: &CircuitName) -> bool {
    let Some(status) = machine.status(name) else {
        return false;
    };
    let policy = &status.policy;
    let Window::Calls(length) = policy.window else {
        return false;
    };
    let has_half_a_rate = status.window.as_ref().is_some_and(|window| {
        let calls = window.calls.max(policy.minimum_calls.min(length).into()) as f64;
        let has_half = |bad: u64, threshold: f64| {
            threshold > 0.0 && bad >= MIN_BAD_CALLS && bad as f64 >= calls * threshold / 2.0
        };
        let slow_failures = if policy.slow_as_failure { window.slow } else { 0 };
        let failures = window.reported_failures.max(window.failures + slow_failures);
        has_half(failures, policy.failure_rate_threshold)
            || has_half(window.slow, policy.slow_call_rate_threshold)
    });
    has_half_a_rate || status.failure_count >= straining_run(length)
}

/// Changes the view of a circuit that is not strained, so that its clients report once a second.
///
/// If the policy has no rule for failures in a row, clients do not report a failure at once. One
/// client could then make a whole window of failing calls before its next report. So the view also
/// sets `hold_after`. When a client's own run is long enough to strain the circuit, the client
/// reports at once, and its next calls wait for the answer.
pub(crate) fn relax(view: &mut v1::CircuitView, machine: &Machine, name: &CircuitName) {
    let Some((report, (_, policy))) = view.report.as_mut().zip(machine.circuit_config(name)) else {
        return;
    };
    let Window::Calls(length) = policy.window else {
        return;
    };
    (report.every_calls, report.every_ms) = (0, RELAXED_REPORT_MS);
    // A circuit is new until it has had as many successes as its window has calls. Until then, if
    // the policy has `window_per_client`, clients report their next success at once. Otherwise one
    // failing client could reach the threshold before the others have reported at all.
    let is_new = || {
        machine
            .health(name)
            .is_some_and(|circuit| circuit.totals().successes < u64::from(length))
    };
    report.next_success |= policy.window_per_client && is_new();
    if view.mode.is_none() && policy.failure_rate_threshold > 0.0 && !relevance::has_run_rules(&policy) {
        view.hold_after = straining_run(length);
    }
}

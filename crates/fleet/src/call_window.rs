//! Chooses how often clients report to a circuit whose rates look at its last N calls.
//!
//! Such a *window of calls* is exact only if the cluster gets the calls of all clients in about
//! their true order. A report after each tenth of the window achieves that. But with a window of
//! 100, a client with 500 calls a second then sends 50 reports a second.
//!
//! The order matters only while calls fail. So clients report once a second, until the circuit is
//! *strained*: it has come halfway to the threshold of a rate, or it has a *run* of failures in a
//! row that is as long as a tenth of the window. For example, a circuit that opens at 50 % of 100
//! calls is strained at 25 failures in the window, or at 10 in a row. Its clients then get a
//! [view](crate::view) that asks for the frequent reports.

use brama_core::policy::{Window, relevance};
use brama_core::{CircuitName, Machine};
use brama_proto::v1;

/// The interval of regular reports while a circuit is not strained, in milliseconds. A window of 10
/// seconds or more has the same interval.
const RELAXED_REPORT_MS: u32 = 1000;
/// The fewest consecutive failures that strain a circuit. A shorter run can be an accident.
const MIN_RUN: u32 = 5;
/// The fewest failed or slow calls in the window whose rate strains a circuit. Fewer calls can be
/// an accident.
const MIN_BAD_CALLS: u64 = 3;

/// The consecutive failures that strain a circuit with a window of this length.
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
/// If the policy has no rule for failures in a row, clients report no failure early. One client
/// could then fill the whole window with failures within that second. So the view asks for a
/// *hold*: after a straining run of its own, a client reports at once, and its next calls wait for
/// the answer.
pub(crate) fn relax(view: &mut v1::CircuitView, machine: &Machine, name: &CircuitName) {
    let Some((report, (_, policy))) = view.report.as_mut().zip(machine.circuit_config(name)) else {
        return;
    };
    let Window::Calls(length) = policy.window else {
        return;
    };
    (report.every_calls, report.every_ms) = (0, RELAXED_REPORT_MS);
    // In a new fleet, one sick client would reach the rate before the others have reported at all.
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

//! Tests of how the duration of a call changes what it counts as, with the fixture of
//! [`crate::admission::tests`]. The *limit* is the policy's `slow_call_duration`.

use brama_core::circuit::StateName;

use super::*;
use crate::admission::tests::{Test, closed, status};
use crate::admission::{Next, OnUnreachable};

/// A closed circuit whose calls are slow after a second.
fn with_limit() -> Test {
    let mut circuit = closed(1, 1);
    set_limit(&mut circuit, 1000, 2);
    circuit
}

/// Sets the limit, or removes it with 0. `revision` orders the cluster's messages, and must rise.
fn set_limit(circuit: &mut Test, ms: u64, revision: u64) {
    let mut status = status(StateName::Closed, 1, revision);
    status.policy.slow_call_duration_ms = ms;
    circuit.on_status(&status);
}

/// The successes, failures and slow calls that were counted since this function last ran.
fn counted(circuit: &mut Test) -> (u64, u64, u64) {
    let summaries = circuit.take_items().into_iter().map(|item| item.summary);
    let sum = summaries.reduce(|sum, next| sum.then(&next)).unwrap_or_default();
    (sum.successes, sum.failures, sum.slow)
}

#[test]
fn a_call_is_slow_once_when_it_exceeds_the_limit() {
    let mut circuit = with_limit();
    let [quick, failing, hanging, late] = [(); 4].map(|()| circuit.admit());
    circuit.pass(400);
    let second = circuit.admit();
    circuit.pass(500);
    circuit.end(quick, Outcome::Success);
    circuit.end(failing, Outcome::Failure);
    assert_eq!(counted(&mut circuit), (1, 1, 0));
    // `hanging` and `late` have now run for over a second. `second` began 400 ms after them.
    circuit.pass(101);
    assert_eq!(counted(&mut circuit), (0, 0, 2), "they have not ended");
    circuit.end(late, Outcome::Failure);
    assert_eq!(counted(&mut circuit), (0, 0, 0), "the totals have the call once");
    circuit.pass(400);
    assert_eq!(counted(&mut circuit), (0, 0, 1));
    circuit.end(second, Outcome::Success);
    circuit.finish(hanging, Ending::Dropped);
    circuit.pass(5000);
    assert_eq!(counted(&mut circuit), (0, 0, 0));
    assert!(circuit.gate.watched_calls.calls.is_empty() && circuit.gate.deadline().is_none());
}

#[test]
fn a_change_of_the_limit_applies_to_calls_in_progress() {
    let mut circuit = with_limit();
    let calls = [(); 3].map(|()| circuit.admit());
    set_limit(&mut circuit, 100, 3);
    circuit.pass(101);
    assert_eq!(counted(&mut circuit), (0, 0, 3));
    let other = circuit.admit();
    set_limit(&mut circuit, 0, 4);
    assert!(circuit.is_fast());
    circuit.pass(5000);
    for call in calls {
        circuit.end(call, Outcome::Success);
    }
    circuit.end(other, Outcome::Success);
    assert_eq!(counted(&mut circuit), (1, 0, 0));
}

#[test]
fn a_call_that_ends_before_the_timer_fires_is_slow_unless_the_process_has_stalled() {
    // The call takes 1,500 ms, of which a stall of 600 ms leaves less than the limit.
    for (stalled_ms, expected) in [(0, (0, 0, 1)), (600, (1, 0, 0))] {
        let mut circuit = with_limit();
        let call = circuit.admit();
        circuit.now += Duration::from_millis(1500);
        circuit.stalled.total = Duration::from_millis(stalled_ms);
        circuit.end(call, Outcome::Success);
        assert_eq!(counted(&mut circuit), expected);
    }
}

#[test]
fn a_dropped_call_fails_after_the_drop_limit() {
    let mut circuit = closed(1, 1);
    circuit.gate.settings.drop_limit = Some(Duration::from_secs(5));
    assert!(!circuit.is_fast());
    let outcomes = [circuit.admit(), circuit.admit()].map(|call| {
        circuit.pass(3000);
        circuit.finish(call, Ending::Dropped)
    });
    assert_eq!(outcomes, [CallOutcome::Ignored, CallOutcome::Failure]);
    assert_eq!(counted(&mut circuit), (0, 1, 0));
}

#[test]
fn a_stall_excuses_a_timeout_only_if_it_took_most_of_the_call() {
    use CallOutcome::{Failure, Ignored};
    // The wait, the stalls and the time after the admission, in milliseconds.
    for (waited, stalled, took, expected) in [
        (0, 600, 3000, Failure),
        (0, 1500, 3000, Failure),
        (0, 1600, 3000, Ignored),
        (100, 0, 900, Failure),
        (150, 0, 900, Ignored),
        (100, 450, 900, Ignored),
        (9, 0, 1, Failure),
    ] {
        let mut circuit = Test::new(OnUnreachable::default());
        let mut wait = circuit.wait();
        circuit.pass(waited);
        circuit.on_status(&status(StateName::Closed, 1, 1));
        let Next::Decided(Ok(call)) = circuit.poll(&mut wait) else {
            panic!("not admitted")
        };
        circuit.pass(took);
        circuit.stalled.total = Duration::from_millis(stalled);
        let timeout = Outcomes::failure("late", Some(class::TIMEOUT), None);
        assert_eq!(
            circuit.fail(call, timeout),
            expected,
            "{waited}, {stalled}, {took}"
        );
    }
}

#[test]
fn a_call_whose_timing_has_stopped_is_slow_only_if_it_was_before() {
    for (head_after_ms, expected) in [(999, (1, 0, 0)), (1001, (0, 0, 1))] {
        let mut circuit = with_limit();
        let call = circuit.admit();
        circuit.pass(head_after_ms);
        let call = circuit.gate.stop_timing(call, Stalled::default, circuit.now);
        circuit.pass(60_000);
        circuit.end(call, Outcome::Success);
        assert_eq!(counted(&mut circuit), expected);
    }
}

//! Tests of `ready_in`, with the fixture of [`crate::admission::tests`].

use brama_core::report::Outcome;
use brama_proto::v1;

use super::*;
use crate::admission::tests::{Test, closed, status, view};
use crate::admission::{Next, NoAnswer, Source};

fn ready_ms(circuit: &mut Test) -> u128 {
    circuit.gate.ready_in(circuit.now).as_millis()
}

/// Sends a view that admits one running call: that of a stop if `down`, or else of a limit.
fn limit(circuit: &mut Test, down: bool, retry_after_ms: u64) {
    let mut view = view(&status(StateName::Closed, 1, 1));
    view.message.report.get_or_insert_default().load = true;
    view.message.shedding = Some(Default::default());
    view.message.ramp = Some(v1::ViewRamp {
        total_ms: u64::from(u32::MAX),
        min: 0.1,
        ..Default::default()
    });
    view.message.limit = Some(v1::RunningLimit {
        running: 1.0,
        share: 1.0,
        max_call_ms: 600_000,
        ..Default::default()
    });
    view.message.rejection = Some(Box::new(v1::ViewRejection {
        down,
        retry_after_ms,
        ..Default::default()
    }));
    circuit.update(view, Source::Stream);
}

#[test]
fn an_open_circuit_is_asked_again_until_a_view_ends_it() {
    let mut circuit = Test::new(OnUnreachable::default());
    assert_eq!(ready_ms(&mut circuit), 0, "there is no view");
    circuit.on_status(&status(StateName::Open, 2, 2));
    circuit.pass(1000);
    assert_eq!(ready_ms(&mut circuit), 4000);
    circuit.pass(4000);
    // The open period is over, but no view has said so. The consumer asks again after 0.5 s.
    assert_eq!(ready_ms(&mut circuit), 500);
    circuit.on_status(&status(StateName::HalfOpen, 3, 3));
    assert_eq!(ready_ms(&mut circuit), 0);
    let mut for_ever = status(StateName::Open, 4, 4);
    for_ever.expires_at = None;
    circuit.on_status(&for_ever);
    // An opening without an end gives the longest pause.
    assert_eq!(ready_ms(&mut circuit), 5000);
    assert!(circuit.take_items().is_empty(), "a question is no call");
}

#[test]
fn the_backoff_of_a_stop_has_bounds_and_delays_no_call() {
    for (retry_after_ms, expected) in [(10, 500), (60_000, 5000)] {
        let mut circuit = closed(1, 1);
        limit(&mut circuit, true, retry_after_ms);
        let running = circuit.admit();
        assert_eq!(ready_ms(&mut circuit), 0);
        circuit.reject();
        limit(&mut circuit, true, retry_after_ms);
        assert_eq!(ready_ms(&mut circuit), expected);
        circuit.end(running, Outcome::Ignored);
        circuit.admit();
        circuit.pass(expected as u64);
        assert_eq!(ready_ms(&mut circuit), 0);
    }
}

#[test]
fn a_limit_is_no_pause_and_ends_the_backoff_for_good() {
    let mut circuit = closed(1, 1);
    limit(&mut circuit, true, 60_000);
    circuit.admit();
    circuit.reject();
    limit(&mut circuit, false, 60_000);
    circuit.reject();
    assert_eq!(ready_ms(&mut circuit), 0);
    limit(&mut circuit, true, 60_000);
    assert_eq!(ready_ms(&mut circuit), 0, "the new stop has rejected nothing");
}

#[test]
fn a_refused_permit_pauses_until_the_next_generation() {
    let mut circuit = closed(1, 1);
    circuit.on_status(&status(StateName::HalfOpen, 3, 3));
    let mut wait = circuit.wait();
    assert!(matches!(circuit.poll(&mut wait), Next::Acquire { .. }));
    assert!(matches!(circuit.answer(&mut wait, None), Next::Decided(Err(_))));
    circuit.on_status(&status(StateName::HalfOpen, 3, 4));
    // The first call that gets no permit is told to retry after 0.5 to 0.75 s.
    assert!((500..=750).contains(&ready_ms(&mut circuit)));
    circuit.on_status(&status(StateName::HalfOpen, 5, 5));
    assert_eq!(ready_ms(&mut circuit), 0);
}

#[test]
fn without_answers_about_permits_an_open_breaker_pauses_only_for_the_backoff() {
    let mut circuit = closed(1, 1);
    circuit.on_status(&status(StateName::HalfOpen, 3, 3));
    let mut wait = circuit.wait();
    let Next::Acquire { permit, .. } = circuit.poll(&mut wait) else {
        panic!("the call asks for no permit");
    };
    // After 3 s without an answer, the offline breaker decides. Its probe fails, so it opens.
    circuit.pass(3000);
    circuit
        .gate
        .on_no_answer(permit, NoAnswer::NotApplied, circuit.now);
    circuit.call(Outcome::Failure);
    assert_eq!(ready_ms(&mut circuit), 0);
    circuit.reject();
    assert_eq!(ready_ms(&mut circuit), 5000);
}

#[test]
fn the_offline_breaker_becomes_ready_without_any_call() {
    let mut circuit = closed(1, 1);
    circuit.on_status(&status(StateName::Open, 2, 2));
    circuit.gate.go_offline(circuit.now);
    circuit.pass(2000);
    assert_eq!(ready_ms(&mut circuit), 3000);
    circuit.pass(3000);
    assert_eq!(ready_ms(&mut circuit), 0);
    assert!(!circuit.gate.take_effects().decided_alone);
    let probe = circuit.admit();
    assert!(probe.is_probe() && ready_ms(&mut circuit) == 0);
    circuit.reject();
    assert!(ready_ms(&mut circuit) >= 500);
    circuit.end(probe, Outcome::Success);
    assert_eq!(ready_ms(&mut circuit), 0);
}

#[test]
fn a_hold_is_a_pause_only_when_it_is_overdue() {
    let mut circuit = closed(1, 1);
    circuit.update(view(&status(StateName::Closed, 1, 2)), Source::Stream);
    (0..5).for_each(|_| circuit.call(Outcome::Failure));
    assert!(circuit.decide().is_none() && ready_ms(&mut circuit) == 0);
    circuit.pass(1000);
    let left = circuit.gate.ready_in(circuit.now);
    assert_eq!(Some(left), circuit.reject().retry_after);
}

#[test]
fn the_setting_for_an_unreachable_cluster_decides() {
    for (setting, expected) in [(OnUnreachable::Allow, 0), (OnUnreachable::Reject, 1000)] {
        let mut circuit = Test::new(setting);
        circuit.on_status(&status(StateName::Open, 2, 2));
        circuit.gate.go_offline(circuit.now);
        assert_eq!(ready_ms(&mut circuit), expected);
    }
}

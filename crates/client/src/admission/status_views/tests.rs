//! Tests of how a client follows an operator's modes, by statuses and by replies to its reports.

use std::time::Duration;

use brama_core::command::Caller;
use brama_core::report::Outcome;
use brama_core::status::mode::{Mode, ModeStatus, UnderlyingState};

use super::*;
use crate::admission::tests::{TIME, Test, closed, status};
use crate::admission::view::FORCED_OPEN;

/// A circuit that has this mode for 1,000 s. An opening underneath lasts for 50 s.
fn with_mode(mode: Mode, underneath: StateName, generation: u64, revision: u64) -> CircuitStatus {
    let mut status = status(mode.shown_state(underneath), generation, revision);
    let ends_at = TIME.plus_ms(1_000_000);
    status.expires_at = (mode == Mode::ForcedOpen).then_some(ends_at);
    status.last_reason = (mode != Mode::ForcedOpen).then(|| "boom".into());
    status.mode = Some(Box::new(ModeStatus {
        mode,
        set_at: TIME,
        ends_at: Some(ends_at),
        reason: None,
        caller: Caller::default(),
        underlying: UnderlyingState {
            state: underneath,
            opened_at: (underneath != StateName::Closed).then_some(TIME),
            expires_at: (underneath == StateName::Open).then(|| TIME.plus_ms(50_000)),
            changed_at: TIME,
        },
        replaced: Vec::new(),
    }));
    status
}

/// The state that calls obey, the generation, and the reason that a rejection would give.
fn shown(circuit: &Test) -> (Phase, u64, Option<Arc<str>>) {
    let gate = &circuit.gate;
    (gate.phase, gate.generation, gate.view.reason.clone())
}

#[test]
fn calls_obey_the_mode_and_outcomes_count_underneath() {
    let mut circuit = closed(4, 10);
    let call = circuit.admit();
    circuit.on_status(&with_mode(Mode::ForcedOpen, StateName::Closed, 4, 11));
    assert_eq!(shown(&circuit), (Phase::Open, 4, Some(FORCED_OPEN.into())));
    circuit.end(call, Outcome::Failure);
    assert!(circuit.take_urgent(), "it can open the circuit underneath");
    let items = circuit.take_items();
    assert_eq!((items[0].generation, items[0].summary.failures), (Some(4), 1));

    // Rejections keep the reason and the end of the mode.
    circuit.on_status(&with_mode(Mode::ForcedOpen, StateName::Open, 5, 12));
    assert_eq!(shown(&circuit), (Phase::Open, 5, Some(FORCED_OPEN.into())));
    assert_eq!(circuit.reject().retry_after, Some(Duration::from_secs(1000)));
    circuit.on_status(&status(StateName::Open, 5, 13));
    assert_eq!(shown(&circuit), (Phase::Open, 5, Some("boom".into())));
    assert_eq!(circuit.reject().retry_after, Some(Duration::from_secs(5)));
}

#[test]
fn all_calls_pass_while_the_circuit_is_forced_closed() {
    let mut circuit = closed(4, 10);
    circuit.on_status(&status(StateName::HalfOpen, 6, 11));
    for (mode, number) in [(Mode::ForcedClosed, 12), (Mode::MetricsOnly, 14)] {
        for (underneath, number) in [(StateName::HalfOpen, number), (StateName::Closed, number + 1)] {
            circuit.on_status(&with_mode(mode, underneath, number, number));
            assert!(circuit.is_fast());
            assert_eq!(circuit.state(), (Phase::Closed, number));
        }
    }
}

/// With `metrics_only`, calls go on during an outage. If their failures were urgent, each client
/// would report all the time.
#[test]
fn outcomes_are_not_urgent_while_the_circuit_is_open_underneath() {
    let mut circuit = closed(4, 10);
    circuit.on_status(&with_mode(Mode::MetricsOnly, StateName::Closed, 4, 11));
    circuit.call(Outcome::Failure);
    assert!(circuit.take_urgent());
    circuit.take_items();
    circuit.on_status(&CircuitStatus {
        failure_count: 5,
        ..with_mode(Mode::MetricsOnly, StateName::Open, 5, 12)
    });
    for _ in 0..10 {
        circuit.call(Outcome::Failure);
        circuit.call(Outcome::Success);
    }
    assert!(!circuit.take_urgent());
    assert_eq!(circuit.take_items()[0].summary.failures, 10);
}

#[test]
fn a_reply_ends_a_mode_only_if_it_has_another_state() {
    let mut circuit = closed(4, 10);
    let reply = |state, generation| ItemReply::Counted {
        late: false,
        state,
        generation,
        failure_count: 0,
    };
    circuit.on_status(&with_mode(Mode::ForcedClosed, StateName::Closed, 5, 11));
    // The circuit opens underneath.
    circuit.on_reply(&reply(StateName::Closed, 6), Some(&"boom".into()));
    assert_eq!(shown(&circuit), (Phase::Closed, 6, None));
    assert!(circuit.gate.view.has_mode);
    circuit.on_reply(&reply(StateName::Open, 7), Some(&"boom".into()));
    assert_eq!(shown(&circuit), (Phase::Open, 7, Some("boom".into())));
    assert!(!circuit.gate.view.has_mode);
}

#[test]
fn the_reply_to_a_success_leaves_an_opening_to_the_stream() {
    let opened = ItemReply::Counted {
        state: StateName::Open,
        generation: 5,
        failure_count: 0,
        late: true,
    };
    for (is_watched, phase) in [(true, Phase::Closed), (false, Phase::Open)] {
        let mut circuit = closed(4, 10);
        circuit.gate.is_watched = is_watched;
        circuit.on_reply(&opened, None);
        assert_eq!(circuit.state().0, phase);
        circuit.on_reply(&opened, Some(&"boom".into()));
        assert_eq!(circuit.state().0, Phase::Open);
    }
}

fn offline(mode: Mode) -> Test {
    let mut circuit = closed(4, 10);
    circuit.on_status(&with_mode(mode, StateName::Open, 5, 11));
    circuit.gate.go_offline(circuit.now);
    circuit
}

#[test]
fn a_mode_holds_without_the_cluster_until_its_end() {
    let mut forced_open = offline(Mode::ForcedOpen);
    let mut forced_closed = offline(Mode::ForcedClosed);
    assert_eq!(forced_open.reject().reason.as_deref(), Some(FORCED_OPEN));
    assert!(!forced_closed.admit().is_probe());
    forced_open.pass(100_000);
    forced_closed.pass(100_000);
    // After 100 s, both circuits are half-open underneath. Calls still obey the modes.
    forced_open.reject();
    assert!(!forced_closed.admit().is_probe() && !forced_closed.admit().is_probe());
    // After 1,050 s, the modes have ended. Each circuit admits one probe, and rejects other calls.
    for mut circuit in [forced_open, forced_closed] {
        circuit.pass(950_000);
        assert!(circuit.admit().is_probe());
        circuit.reject();
    }
}

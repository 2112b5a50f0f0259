//! Tests of how a client follows an operator's modes if the cluster sends it no views.
//!
//! A *view* is the message in which a node tells a client whether to admit calls. Older nodes send
//! none, so the client derives its views from two other messages. An *event* describes one change
//! of the circuit. A *reply* is the cluster's answer to a report of outcomes, and has the circuit's
//! state. A reply can arrive before an earlier event.
//!
//! A *mode* is an operator's order, such as `forced_open`, and calls obey it. During a mode, the
//! policy still counts outcomes, and opens and closes the circuit *underneath*. Calls obey that
//! state again after the mode. A *shadow* event describes a change of the state underneath.
//!
//! The tests use these terms and helpers:
//!
//! - The *generation* is a number that rises with each change of the state. The *revision* is a
//!   number that orders the events. `closed(4, 10)` is a closed circuit with generation 4 and
//!   revision 10. The events take the same two numbers.
//! - A *ramp* admits a rising fraction of the calls after the circuit has closed.
//! - A *probe* is a call that a half-open circuit admits to test the dependency.
//! - `admit` and `reject` begin a call, and assert that decision. `pass(100)` lets 100 ms go by.
//! - `take_urgent` says whether the client wants to report at once, and `take_items` returns the
//!   entries of that report.
//! - `is_fast` says whether all calls pass without any check.

use std::time::Duration;

use brama_core::event::{EventDetails, ModeChange};
use brama_core::report::Outcome;

use super::*;
use crate::admission::tests::{Test, closed, status};
use crate::admission::view::FORCED_OPEN;

/// The event that sets a mode for an hour. `Mode::Normal` ends the mode instead. `state` is the
/// state that calls obey after the event.
fn set_mode(mode: Mode, state: StateName, generation: u64, revision: u64) -> Event {
    let kind = match state {
        StateName::Open => EventKind::CircuitOpened,
        StateName::HalfOpen => EventKind::CircuitHalfOpened,
        StateName::Closed => EventKind::CircuitClosed,
    };
    // The cluster's clock is at 1 s in these tests.
    let ends_at = ClusterTime::from_micros(1_000_000).plus_ms(3_600_000);
    Event {
        subkind: Some(EventSubkind::ModeChanged),
        details: Some(Box::new(EventDetails {
            mode: Some(ModeChange {
                previous: Mode::Normal,
                mode,
                ends_at: (mode != Mode::Normal).then_some(ends_at),
            }),
            ..EventDetails::default()
        })),
        expires_at: (state == StateName::Open).then_some(ends_at),
        ..event(kind, state, generation, revision)
    }
}

/// The event for a change of the state underneath, which `subkind` names. `state` is the state that
/// calls obey, and the mode determines it.
fn shadow(subkind: EventSubkind, state: StateName, generation: u64, revision: u64) -> Event {
    Event {
        subkind: Some(subkind),
        ..event(EventKind::Configured, state, generation, revision)
    }
}

/// An event whose reason is "event" and its revision, so that a test can see which event has given
/// a rejection its reason.
fn event(kind: EventKind, state: StateName, generation: u64, revision: u64) -> Event {
    Event {
        revision,
        time: ClusterTime::from_micros(1_000_000 + revision),
        kind,
        previous_state: Some(state),
        new_state: Some(state),
        reason: Some(format!("event {revision}").into()),
        generation,
        ..Event::default()
    }
}

/// Returns the state that calls obey, the generation, and the reason that a rejection would give.
fn shown(circuit: &Test) -> (Phase, u64, Option<Arc<str>>) {
    let gate = &circuit.gate;
    (gate.phase, gate.generation, gate.view.reason.clone())
}

#[test]
fn calls_obey_the_mode_and_outcomes_count_underneath() {
    let mut circuit = closed(4, 10);
    let call = circuit.admit();
    circuit.on_event(&set_mode(Mode::ForcedOpen, StateName::Open, 4, 11));
    assert_eq!(shown(&circuit), (Phase::Open, 4, Some("event 11".into())));
    circuit.end(call, Outcome::Failure);
    assert!(circuit.take_urgent(), "it can open the circuit underneath");
    let items = circuit.take_items();
    assert_eq!((items[0].generation, items[0].summary.failures), (Some(4), 1));

    // The circuit opens underneath. Rejections keep the reason and the end of the mode.
    let opened = shadow(EventSubkind::ShadowOpened, StateName::Open, 5, 12);
    circuit.on_event(&opened);
    assert_eq!(shown(&circuit), (Phase::Open, 5, Some("event 11".into())));
    let after = circuit.reject().retry_after.unwrap();
    assert!(after > Duration::from_secs(3500), "{after:?}");
    // The mode ends. Rejections now have the reason and the time of the opening underneath.
    let ended = set_mode(Mode::Normal, StateName::Open, 5, 13);
    circuit.on_event(&ended);
    assert_eq!(shown(&circuit), (Phase::Open, 5, Some("event 12".into())));
    assert_eq!(circuit.reject().opened_at, Some(opened.time));
}

#[test]
fn all_calls_pass_while_the_circuit_is_forced_closed() {
    let mut circuit = closed(4, 10);
    let half_open = event(EventKind::CircuitHalfOpened, StateName::HalfOpen, 6, 11);
    circuit.on_event(&half_open);
    // Both modes admit all calls, whatever the state underneath is.
    for (mode, revision) in [(Mode::ForcedClosed, 12), (Mode::MetricsOnly, 14)] {
        let set = set_mode(mode, StateName::Closed, revision, revision);
        circuit.on_event(&set);
        assert!(circuit.is_fast());
        // The circuit closes underneath, with a ramp. The mode still admits all calls.
        let mut ramp = shadow(
            EventSubkind::ShadowClosed,
            StateName::Closed,
            revision + 1,
            revision + 1,
        );
        ramp.details.get_or_insert_default().ramp_ends_at = Some(ramp.time.plus_ms(60_000));
        circuit.on_event(&ramp);
        assert!(circuit.is_fast());
        // The client has still taken the event's generation.
        assert_eq!(circuit.state().1, revision + 1);
    }
}

/// With `metrics_only`, calls go on during an outage. Their failures cannot change a circuit that
/// is open underneath. If they were urgent, each client would report all the time.
#[test]
fn outcomes_are_not_urgent_while_the_circuit_is_open_underneath() {
    let mut circuit = closed(4, 10);
    circuit.on_event(&set_mode(Mode::MetricsOnly, StateName::Closed, 4, 11));
    circuit.call(Outcome::Failure);
    assert!(circuit.take_urgent());
    circuit.take_items();
    let mut opened = shadow(EventSubkind::ShadowOpened, StateName::Closed, 5, 12);
    opened.failure_count = 5;
    circuit.on_event(&opened);
    for _ in 0..10 {
        circuit.call(Outcome::Failure);
        circuit.call(Outcome::Success);
    }
    assert!(!circuit.take_urgent());
    assert_eq!(circuit.take_items()[0].summary.failures, 10);
}

#[test]
fn the_reply_to_a_report_can_arrive_before_the_mode() {
    let mut circuit = closed(4, 10);
    let reply = |state, generation| ItemReply::Counted {
        late: false,
        state,
        generation,
        failure_count: 0,
    };
    circuit.on_reply(&reply(StateName::Closed, 5), None);
    // This event is older than the reply. Its mode applies, but its generation does not.
    circuit.on_event(&set_mode(Mode::ForcedClosed, StateName::Closed, 4, 11));
    assert_eq!(
        circuit.gate.view.status.as_ref().unwrap().circuit.mode(),
        Mode::ForcedClosed
    );
    assert_eq!(circuit.state().1, 5);
    // The circuit opens underneath. The reply has a new generation, but still says "closed",
    // because calls obey the mode.
    circuit.on_reply(&reply(StateName::Closed, 6), Some(&"boom".into()));
    assert_eq!(shown(&circuit), (Phase::Closed, 6, None));
    // This reply says "open", so the mode must have ended. The event for that has not arrived yet.
    circuit.on_reply(&reply(StateName::Open, 7), Some(&"boom".into()));
    assert_eq!(shown(&circuit), (Phase::Open, 7, Some("boom".into())));
    assert!(!circuit.gate.view.has_mode);
}

/// A circuit that is open underneath for 50 s, and has this mode for 1,000 s. The client cannot
/// reach the cluster.
fn offline(mode: Mode) -> Test {
    let mut circuit = closed(4, 10);
    // `shown_state` is the state that calls obey with this mode.
    let mut status = status(mode.shown_state(StateName::Open), 5, 11);
    let now = status.changed_at;
    let ends_at = now.plus_ms(1_000_000);
    status.expires_at = (mode == Mode::ForcedOpen).then_some(ends_at);
    status.last_reason = (mode != Mode::ForcedOpen).then(|| "boom".into());
    status.mode = Some(Box::new(ModeStatus {
        mode,
        set_at: now,
        ends_at: Some(ends_at),
        reason: None,
        caller: Caller::default(),
        underlying: UnderlyingState {
            state: StateName::Open,
            opened_at: Some(now),
            expires_at: Some(now.plus_ms(50_000)),
            changed_at: now,
        },
        replaced: Vec::new(),
    }));
    circuit.on_status(&status);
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

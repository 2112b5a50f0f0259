use std::time::{Duration, Instant};

use brama_core::event::{EventDetails, ModeChange};
use brama_core::report::Outcome;

use super::*;
use crate::cache::details::FORCED_OPEN;
use crate::cache::packed_state::Tag;
use crate::cache::tests::{clock, closed, end, status, take_items};

/// Sets a mode, or ends it. `state`: the one that clients obey since.
fn set_mode(mode: Mode, state: StateName, generation: u64, revision: u64) -> Event {
    let kind = match state {
        StateName::Open => EventKind::CircuitOpened,
        StateName::HalfOpen => EventKind::CircuitHalfOpened,
        StateName::Closed => EventKind::CircuitClosed,
    };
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

/// A transition underneath. `state`: the one that clients obey.
fn shadow(subkind: EventSubkind, state: StateName, generation: u64, revision: u64) -> Event {
    Event {
        subkind: Some(subkind),
        ..event(EventKind::Configured, state, generation, revision)
    }
}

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

fn shown(circuit: &CachedCircuit) -> (Tag, u64, Option<Arc<str>>) {
    let state = circuit.packed_state();
    (state.tag(), state.generation(), circuit.details().reason.clone())
}

#[test]
fn calls_obey_the_mode_and_outcomes_count_underneath() {
    let circuit = closed(4, 10);
    let call = circuit.admit(circuit.packed_state());
    circuit.update_from_event(&set_mode(Mode::ForcedOpen, StateName::Open, 4, 11), &clock());
    assert_eq!(shown(&circuit), (Tag::Open, 4, Some("event 11".into())));
    end(&circuit, call, Outcome::Failure);
    assert!(
        circuit.client().has_urgent(),
        "it can open the circuit underneath"
    );
    let items = take_items(&circuit);
    assert_eq!((items[0].0.generation, items[0].0.summary.failures), (Some(4), 1));

    // Calls still obey the mode.
    let opened = shadow(EventSubkind::ShadowOpened, StateName::Open, 5, 12);
    circuit.update_from_event(&opened, &clock());
    assert_eq!(shown(&circuit), (Tag::Open, 5, Some("event 11".into())));
    let after = circuit.details().retry_after(Instant::now()).unwrap();
    assert!(after > Duration::from_secs(3500), "{after:?}");
    let ended = set_mode(Mode::Normal, StateName::Open, 5, 13);
    circuit.update_from_event(&ended, &clock());
    assert_eq!(shown(&circuit), (Tag::Open, 5, Some("event 12".into())));
    assert_eq!(circuit.details().opened_at(), Some(opened.time));
}

#[test]
fn all_calls_pass_while_the_circuit_is_forced_closed() {
    let circuit = closed(4, 10);
    let half_open = event(EventKind::CircuitHalfOpened, StateName::HalfOpen, 6, 11);
    circuit.update_from_event(&half_open, &clock());
    for (mode, revision) in [(Mode::ForcedClosed, 12), (Mode::MetricsOnly, 14)] {
        let set = set_mode(mode, StateName::Closed, revision, revision);
        circuit.update_from_event(&set, &clock());
        assert!(circuit.packed_state().is_closed_and_unchecked());
        // The state underneath has a ramp.
        let mut ramp = shadow(
            EventSubkind::ShadowClosed,
            StateName::Closed,
            revision + 1,
            revision + 1,
        );
        ramp.details.get_or_insert_default().ramp_ends_at = Some(ramp.time.plus_ms(60_000));
        circuit.update_from_event(&ramp, &clock());
        assert!(circuit.packed_state().is_closed_and_unchecked());
        assert_eq!(circuit.packed_state().generation(), revision + 1);
    }
}

/// All calls fail, and each client reports them all the time.
#[test]
fn outcomes_are_not_urgent_while_the_circuit_is_open_underneath() {
    let circuit = closed(4, 10);
    circuit.update_from_event(&set_mode(Mode::MetricsOnly, StateName::Closed, 4, 11), &clock());
    let call = || circuit.admit(circuit.packed_state());
    end(&circuit, call(), Outcome::Failure);
    assert_eq!(circuit.client().take_urgent().len(), 1);
    take_items(&circuit);
    let mut opened = shadow(EventSubkind::ShadowOpened, StateName::Closed, 5, 12);
    opened.failure_count = 5;
    circuit.update_from_event(&opened, &clock());
    for _ in 0..10 {
        end(&circuit, call(), Outcome::Failure);
        end(&circuit, call(), Outcome::Success);
    }
    assert!(!circuit.client().has_urgent());
    assert_eq!(take_items(&circuit)[0].0.summary.failures, 10);
}

#[test]
fn the_reply_to_a_report_can_arrive_before_the_mode() {
    let circuit = closed(4, 10);
    let reply = |state, generation| ItemReply::Counted {
        late: false,
        state,
        generation,
        failure_count: 0,
    };
    circuit.update_from_reply(&reply(StateName::Closed, 5), None);
    circuit.update_from_event(&set_mode(Mode::ForcedClosed, StateName::Closed, 4, 11), &clock());
    assert_eq!(
        circuit.details().status.as_ref().unwrap().circuit.mode(),
        Mode::ForcedClosed
    );
    assert_eq!(circuit.packed_state().generation(), 5);
    // The next one opens the circuit underneath.
    circuit.update_from_reply(&reply(StateName::Closed, 6), Some(&"boom".into()));
    assert_eq!(shown(&circuit), (Tag::Closed, 6, None));
    // The mode has ended, and the event is on its way.
    circuit.update_from_reply(&reply(StateName::Open, 7), Some(&"boom".into()));
    assert_eq!(shown(&circuit), (Tag::Open, 7, Some("boom".into())));
    assert!(!circuit.details().has_mode);
}

/// A circuit that is open underneath for 50 s, with a mode for 1,000 s. The cluster is away.
fn offline(mode: Mode) -> Arc<CachedCircuit> {
    let circuit = closed(4, 10);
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
    circuit.update_from_status(&status, &clock());
    circuit.enter_degraded_mode();
    circuit
}

#[tokio::test(start_paused = true)]
async fn a_mode_holds_without_the_cluster_until_its_end() {
    let forced_open = offline(Mode::ForcedOpen);
    let forced_closed = offline(Mode::ForcedClosed);
    let rejection = forced_open.ask_local_breaker().unwrap_err();
    assert_eq!(rejection.reason.as_deref(), Some(FORCED_OPEN));
    let passes = || {
        let call = forced_closed.ask_local_breaker().unwrap();
        assert!(!call.permit.is_probe());
        forced_closed.ignored(call);
    };
    passes();
    tokio::time::advance(Duration::from_secs(100)).await;
    // Both are half-open underneath.
    forced_open.ask_local_breaker().unwrap_err();
    passes();
    passes();
    tokio::time::advance(Duration::from_secs(950)).await;
    for circuit in [forced_open, forced_closed] {
        assert!(circuit.ask_local_breaker().unwrap().permit.is_probe());
        circuit.ask_local_breaker().unwrap_err();
    }
}

//! Tests of ramps and suspensions, with the fixture of [`crate::admission::tests`].

use brama_core::policy::Expiry;
use brama_core::report::Outcome;

use super::*;
use crate::admission::status_views;
use crate::admission::tests::{SESSION, Test, closed, status, view};

#[test]
fn a_ramp_ends_by_itself() {
    let mut circuit = closed(1, 1);
    let mut after = status(StateName::Closed, 3, 3);
    after.ramp_ends_at = Some(after.changed_at.plus_ms(3_600_000));
    after.policy.ramp_min = 0.001;
    circuit.on_status(&after);
    assert!(!circuit.is_fast());
    // The ramp has just begun, so it admits about 0.1 % of the calls.
    let allowed = (0..1000).filter(|_| circuit.decide().unwrap().is_ok()).count();
    assert!(allowed < 50, "{allowed}");
    circuit.pass(3_600_000);
    circuit.admit();
    assert!(circuit.is_fast());
}

#[test]
fn a_suspended_client_stops_until_its_own_probe_succeeds() {
    let mut circuit = closed(1, 1);
    let mut quick = status(StateName::Closed, 1, 2);
    quick.policy.expiry = Expiry::Ms(30);
    circuit.on_status(&quick);
    let suspend = |circuit: &mut Test, sessions: &[u128], revision| {
        let mut view = view(&CircuitStatus {
            revision,
            ..quick.clone()
        });
        status_views::remove_holds(&mut view.message);
        view.message.suspension = Some(v1::Suspension {
            message: None,
            revision,
            sessions: sessions.iter().map(|id| id.to_be_bytes().to_vec()).collect(),
            remaining_ms: None,
            reason: Some("boom".into()),
        });
        circuit.update(view, Source::Sync);
    };
    suspend(&mut circuit, &[8], 3);
    assert!(circuit.is_fast(), "another client");
    suspend(&mut circuit, &[8, SESSION], 4);
    let rejection = circuit.reject();
    assert_eq!(rejection.state, StateName::Open);
    assert_eq!(
        rejection.reason.as_deref(),
        Some("only the calls of this client fail: boom")
    );
    // A newer message of the cluster with the same generation does not end the suspension.
    circuit.on_status(&status(StateName::Closed, 1, 5));
    circuit.reject();
    // After the expiry of 30 ms, a probe fails. After another expiry, the next probe succeeds.
    circuit.pass(40);
    circuit.call(Outcome::Failure);
    circuit.reject();
    circuit.pass(40);
    let probe = circuit.admit();
    circuit.reject();
    circuit.end(probe, Outcome::Success);
    assert!(circuit.is_fast());
    circuit.call(Outcome::Success);
    let items = circuit.take_items();
    assert!(items.iter().all(|item| item.generation == Some(1)), "{items:?}");

    // A change of the circuit's state also ends a suspension.
    suspend(&mut circuit, &[SESSION], 6);
    circuit.reject();
    circuit.on_status(&status(StateName::Closed, 3, 7));
    assert!(circuit.is_fast());
}

#[test]
fn the_message_of_a_suspension_replaces_the_text_that_blames_this_client() {
    let mut circuit = closed(1, 1);
    for (revision, message) in [(2, Some("the whole service fails")), (3, None)] {
        let mut view = view(&status(StateName::Closed, 1, revision));
        view.message.suspension = Some(v1::Suspension {
            revision,
            sessions: vec![SESSION.to_be_bytes().to_vec()],
            message: message.map(str::to_owned),
            ..Default::default()
        });
        circuit.update(view, Source::Stream);
        let error = crate::types::call_error::NotMade::from(circuit.reject());
        let expected = message.unwrap_or("the cluster has suspended this client, because its calls fail");
        assert!(error.to_string().ends_with(expected), "{error}");
        assert_eq!(error.shedding_cause(), None);
    }
}

#[test]
fn a_new_suspension_replaces_the_running_one() {
    let mut circuit = closed(1, 1);
    // Sends a view that suspends this client for `remaining_ms`. With `None`, it has no suspension.
    let send = |circuit: &mut Test, revision, remaining_ms: Option<u64>| {
        let mut view = view(&status(StateName::Closed, 1, revision));
        view.message.suspension = remaining_ms.map(|ms| v1::Suspension {
            message: None,
            revision,
            sessions: vec![SESSION.to_be_bytes().to_vec()],
            remaining_ms: Some(ms),
            reason: None,
        });
        // The view asks for no early report, so only a probe can cause one.
        view.message.report = Some(v1::Reporting::default());
        circuit.update(view, Source::Stream);
    };
    let pause = |circuit: &mut Test| circuit.reject().retry_after.unwrap().as_millis();
    send(&mut circuit, 2, Some(5000));
    send(&mut circuit, 3, None);
    assert_eq!(pause(&mut circuit), 5000, "it goes on without a suspension");
    send(&mut circuit, 5, Some(20_000));
    send(&mut circuit, 4, Some(1));
    assert_eq!(pause(&mut circuit), 20_000, "an earlier one is ignored");
    for (revision, outcome) in [(6, Outcome::Failure), (7, Outcome::Success)] {
        send(&mut circuit, revision, Some(1));
        circuit.pass(5);
        circuit.call(outcome);
        assert!(circuit.take_urgent(), "{outcome:?}");
    }
    send(&mut circuit, 7, Some(5000));
    assert!(circuit.is_fast(), "each is obeyed once");
}

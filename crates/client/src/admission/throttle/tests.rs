use brama_core::report::{Outcome, Unanswered};

use super::*;
use crate::admission::tests::{Test, closed};
use crate::admission::{Ending, Inside, OnUnreachable, Stalled};
use crate::outcome::ending::CallOutcome;
use crate::types::call_error::RejectionCause;

fn cancel_after(circuit: &mut Test, waits_ms: &[u64]) {
    for ms in waits_ms {
        let call = circuit.admit();
        circuit.pass(*ms);
        assert_eq!(circuit.finish(call, Ending::Dropped), CallOutcome::Ignored);
    }
}

/// The time to retry of a call beside another one, in milliseconds. `None`: it passes.
fn beside_a_call(circuit: &mut Test) -> Option<u128> {
    circuit.admit();
    let verdict = circuit.gate.try_decide(Inside::Nothing, circuit.now).unwrap();
    let rejection = verdict.err()?;
    assert_eq!(rejection.cause, RejectionCause::Unanswered);
    rejection.retry_after.map(|time| time.as_millis())
}

#[test]
fn five_equal_waits_admit_one_call_per_wait() {
    for (waits, expected) in [
        (&[1000; 4][..], None),
        (&[1000, 1090, 1020, 1000, 1100], Some(1000)),
        (&[1000, 1090, 1020, 1000, 1101], None),
        (&[300, 350, 320, 300, 300], Some(300)),
        (&[30_000; 5], Some(2000)),
        (&[249; 9], None),
        (&[1000, 1000, 1000, 1000, 1000, 3000], None),
        (&[1000, 1000, 1000, 1000, 1000, 10], None),
        (&[1000, 3000, 1000, 1000, 1000, 1000, 1000], Some(1000)),
    ] {
        let mut circuit = closed(1, 1);
        cancel_after(&mut circuit, waits);
        assert_eq!(beside_a_call(&mut circuit), expected, "{waits:?}");
        assert!(circuit.take_items().iter().all(|item| item.summary.failures == 0));
    }
}

#[test]
fn after_scattered_waits_it_takes_ten() {
    for (equal, expected) in [(9, None), (10, Some(1000))] {
        let mut circuit = closed(1, 1);
        cancel_after(&mut circuit, &[400, 2000, 700]);
        cancel_after(&mut circuit, &vec![1000; equal]);
        assert_eq!(beside_a_call(&mut circuit), expected);
    }
}

#[test]
fn calls_that_begin_or_end_together_count_once() {
    for (begin_ms, end_ms) in [(0, 70), (70, 0)] {
        let mut circuit = closed(1, 1);
        let calls = [(); 8].map(|()| {
            circuit.pass(begin_ms);
            circuit.admit()
        });
        circuit.pass(8000);
        for call in calls {
            circuit.pass(end_ms);
            circuit.finish(call, Ending::Dropped);
        }
        assert_eq!(beside_a_call(&mut circuit), None);
    }
}

#[test]
fn an_answer_or_a_setting_ends_the_throttle() {
    let ends: [fn(&mut Test); 6] = [
        |circuit| {
            let call = circuit.admit();
            circuit.end(call, Outcome::Success);
        },
        |circuit| {
            let call = circuit.admit();
            circuit.finish(call, Ending::ClientError(404));
        },
        |circuit| {
            let call = circuit.admit();
            circuit.finish(call, Ending::Rejected);
        },
        |circuit| {
            let call = circuit.admit();
            circuit.gate.stop_timing(call, Stalled::default, circuit.now);
        },
        |circuit| circuit.gate.settings.on_unreachable = OnUnreachable::Allow,
        |circuit| circuit.gate.view.has_mode = true,
    ];
    for (number, end) in ends.into_iter().enumerate() {
        let mut circuit = closed(1, 1);
        cancel_after(&mut circuit, &[1000; 9]);
        end(&mut circuit);
        assert_eq!(beside_a_call(&mut circuit), None, "{number}");
    }
}

#[test]
fn the_throttle_works_offline() {
    let mut circuit = closed(1, 1);
    circuit.gate.go_offline(circuit.now);
    cancel_after(&mut circuit, &[1000; 5]);
    assert_eq!(beside_a_call(&mut circuit), Some(1000));
}

#[test]
fn only_a_drop_limit_makes_a_cancellation_a_timeout() {
    let mut circuit = closed(1, 1);
    circuit.gate.settings.drop_limit = Some(Duration::from_secs(2));
    cancel_after(&mut circuit, &[1999; 9]);
    let call = circuit.admit();
    circuit.pass(2000);
    assert_eq!(circuit.finish(call, Ending::Dropped), CallOutcome::Failure);
}

#[test]
fn unanswered_calls_are_reported_when_they_change_and_every_ten_seconds() {
    let mut circuit = closed(1, 1);
    let report = |circuit: &mut Test, ms| {
        circuit.pass(ms);
        let mut items = circuit.take_items().into_iter();
        let calls = items.find_map(|item| item.details?.unanswered);
        calls.map(|Unanswered { running, cancelled }| [running, cancelled])
    };
    let [first, second, _never_ended] = [(); 3].map(|()| circuit.admit());
    assert_eq!(report(&mut circuit, 1000), None);
    assert_eq!(report(&mut circuit, 1000), Some([3, 0]));
    assert_eq!(report(&mut circuit, 9000), None);
    assert_eq!(report(&mut circuit, 1000), Some([3, 0]));
    circuit.finish(first, Ending::Dropped);
    assert_eq!(report(&mut circuit, 1000), Some([2, 1]));
    circuit.end(second, Outcome::Success);
    assert_eq!(report(&mut circuit, 1000), None);
    assert_eq!(report(&mut circuit, 1000), Some([1, 0]));
    assert_eq!(report(&mut circuit, 600_000), None);
    assert_eq!(report(&mut circuit, 20_000), None);
}

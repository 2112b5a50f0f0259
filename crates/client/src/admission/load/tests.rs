//! Tests of the limit and of the reported load, with the fixture of [`crate::admission::tests`].

use brama_core::circuit::StateName;
use brama_core::report::Outcome;
use brama_core::status::shedding::{self, Shedding, SheddingCause};

use super::*;
use crate::admission::tests::{TIME, Test, closed, status};
use crate::admission::{Inside, Next, Ticket};
use crate::outcome::ending::Ending;

fn adaptive() -> Test {
    let mut circuit = closed(1, 1);
    set_limit(&mut circuit, None);
    circuit
}

/// Sends a limit of so many slots and calls a second (0: any number), with periods of 1 s.
fn set_limit(circuit: &mut Test, limit: Option<(f64, f64)>) {
    let mut status = status(StateName::Closed, 1, 1);
    status.policy.adaptive = true;
    status.shedding = limit.map(|_| Shedding {
        share_ppm: 1,
        cause: SheddingCause::Overload,
        since: TIME,
        capacity: None,
    });
    status.limit = limit.map(|(running, rate)| shedding::RunningLimit {
        running,
        rate,
        share: 1.0,
        max_call_ms: 1000,
        total: 10.0,
    });
    circuit.on_status(&status);
}

/// Tries a hundred calls, and returns those that are admitted. They keep running.
fn fill(circuit: &mut Test) -> Vec<Ticket> {
    (0..100).filter_map(|_| circuit.decide()?.ok()).collect()
}

fn reported(circuit: &mut Test) -> Load {
    circuit.take_items().remove(0).details.unwrap().load.unwrap()
}

#[test]
fn a_limit_counts_the_calls_from_before_it_and_any_end_frees_a_slot() {
    let mut circuit = adaptive();
    let earlier = circuit.admit();
    set_limit(&mut circuit, Some((3.0, 0.0)));
    let calls = fill(&mut circuit);
    assert_eq!(calls.len(), 2);
    assert_eq!(
        circuit.reject().reason.as_deref(),
        Some(SheddingCause::Overload.reason())
    );
    circuit.finish(earlier, Ending::Dropped);
    circuit.end(calls[0], Outcome::Failure);
    assert_eq!(fill(&mut circuit).len(), 2);
    // A client that has lost the cluster obeys no limit.
    circuit.gate.go_offline(circuit.now);
    assert_eq!(fill(&mut circuit).len(), 100);
}

#[test]
fn a_call_that_never_ends_gives_its_slot_back_once() {
    for pauses in [&[999, 1][..], &[60_000]] {
        let mut circuit = adaptive();
        set_limit(&mut circuit, Some((2.0, 0.0)));
        let abandoned = fill(&mut circuit);
        for ms in pauses {
            circuit.reject();
            circuit.pass(*ms);
        }
        assert_eq!(fill(&mut circuit).len(), 2);
        // This call has lost its slot already, so its end frees none.
        circuit.end(abandoned[0], Outcome::Success);
        circuit.reject();
    }
}

#[test]
fn an_inner_call_shares_the_slot_also_after_a_wait_and_passes_none_on() {
    let mut circuit = adaptive();
    let outer = circuit.admit();
    set_limit(&mut circuit, Some((1.0, 0.0)));
    let mut wait = circuit.wait().inside(Inside::Call);
    let Next::Decided(Ok(inner)) = circuit.poll(&mut wait) else {
        panic!("the inner call is not admitted");
    };
    assert_eq!((outer.shares(), inner.shares()), (Inside::Call, Inside::Nothing));
    circuit.end(outer, Outcome::Success);
    assert_eq!(fill(&mut circuit).len(), 1);
    circuit.end(inner, Outcome::Success);
    assert_eq!(reported(&mut circuit).running, 1);
}

#[test]
fn a_longer_success_refutes_a_guessed_timeout() {
    let mut circuit = adaptive();
    circuit.gate.load.on_timeout(Duration::from_millis(500));
    for (takes_ms, timeout_ms) in [(500, 500), (501, 0), (1, 0)] {
        let call = circuit.admit();
        circuit.pass(takes_ms);
        circuit.end(call, Outcome::Success);
        assert_eq!(reported(&mut circuit).timeout_ms, timeout_ms);
    }
}

#[test]
fn a_rate_admits_its_calls_however_often_the_program_asks() {
    let mut circuit = adaptive();
    set_limit(&mut circuit, Some((100.0, 8.0)));
    let mut admitted = 0;
    for _ in 0..100 {
        circuit.pass(10);
        admitted += fill(&mut circuit).len();
    }
    // The rate gives 8 calls in this second, and the token bucket began with one token.
    assert!((8..=9).contains(&admitted), "{admitted}");
}

#[test]
fn all_calls_of_a_busy_client_are_counted_also_if_they_hang() {
    let mut circuit = adaptive();
    for _ in 0..10 {
        let calls = fill(&mut circuit);
        circuit.pass(2);
        calls
            .into_iter()
            .for_each(|call| circuit.end(call, Outcome::Success));
        assert!(!circuit.is_fast());
    }
    for _ in 0..10 {
        fill(&mut circuit);
        assert!(!circuit.is_fast());
    }
    let load = reported(&mut circuit);
    assert_eq!((load.running, load.success_us), (1000, 2000));
}

#[test]
fn quick_calls_take_the_fast_path_until_the_next_report() {
    let mut circuit = adaptive();
    for _ in 0..QUICK_CALLS {
        assert!(!circuit.is_fast());
        circuit.call(Outcome::Success);
    }
    assert!(circuit.is_fast());
    assert_eq!(reported(&mut circuit).running, 0);
    for _ in 0..CONFIRMING_CALLS {
        assert!(!circuit.is_fast());
        circuit.call(Outcome::Success);
    }
    assert!(circuit.is_fast());

    reported(&mut circuit);
    let slow = circuit.admit();
    circuit.pass(1);
    circuit.end(slow, Outcome::Success);
    for _ in 0..QUICK_CALLS {
        assert!(!circuit.is_fast(), "a slower call begins the count again");
        circuit.call(Outcome::Success);
    }
    assert!(closed(1, 1).is_fast(), "without `adaptive`");
}

#[test]
fn the_fast_path_marks_calls_only_after_one_has_run_inside_another() {
    let mut circuit = adaptive();
    let outer = circuit.admit();
    assert_eq!(
        (outer.shares(), circuit.gate.marks_fast_calls()),
        (Inside::Call, false)
    );
    assert!(
        circuit
            .gate
            .try_decide(Inside::Call, circuit.now)
            .unwrap()
            .is_ok()
    );
    assert!(circuit.gate.marks_fast_calls());
}

#[test]
fn a_stream_is_neither_latency_nor_a_running_call() {
    let mut circuit = adaptive();
    let [mut stream, _other] = [(); 2].map(|()| circuit.admit());
    // `stop_timing` frees the slot and fixes the duration. A second one changes nothing.
    for ms in [30, 60_000] {
        circuit.pass(ms);
        stream = circuit.gate.stop_timing(stream, Default::default, circuit.now);
    }
    circuit.end(stream, Outcome::Success);
    let load = reported(&mut circuit);
    assert_eq!((load.running, load.success_us), (1, 30_000));
}

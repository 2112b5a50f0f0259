//! Tests of how streams count, with the fixture of [`crate::admission::tests`].

use brama_core::circuit::StateName;
use brama_core::command::PermitId;
use brama_core::report::Streams;
use brama_proto::v1;

use super::*;
use crate::admission::outcomes::item_details::joined_streams;
use crate::admission::tests::{Test, closed, status, view};
use crate::admission::{Ending, Next, Source, View};
use crate::outcome::class;
use crate::outcome::ending::CallOutcome;

/// The view of an adaptive circuit whose cluster wants first items.
fn wanting_first_items(state: StateName, generation: u64) -> View {
    let mut status = status(state, generation, generation);
    status.policy.adaptive = true;
    let mut view = view(&status);
    view.message.report.as_mut().unwrap().first_items = true;
    view
}

fn adaptive() -> Test {
    let mut circuit = closed(1, 1);
    circuit.update(wanting_first_items(StateName::Closed, 1), Source::Stream);
    circuit
}

fn item(circuit: &mut Test, call: Ticket) -> Ticket {
    circuit.gate.on_item(call, Stalled::default, circuit.now)
}

/// A new stream that has had its first item.
fn flowing(circuit: &mut Test) -> Ticket {
    let call = circuit.admit();
    item(circuit, call)
}

/// The successes and failures of the next report, and its first items, completed and broken ones.
fn reported(circuit: &mut Test) -> ([u64; 2], [u64; 3]) {
    let (mut calls, mut streams) = ([0; 2], Streams::default());
    for item in circuit.take_items() {
        calls = [
            calls[0] + item.summary.successes,
            calls[1] + item.summary.failures,
        ];
        streams = joined_streams(streams, item.details.map(|it| it.streams).unwrap_or_default());
    }
    (calls, [streams.first_items, streams.completed, streams.broken])
}

#[test]
fn the_first_item_is_the_success_and_the_latency() {
    let mut circuit = adaptive();
    let call = circuit.admit();
    circuit.pass(30);
    let call = item(&mut circuit, call);
    assert!(!call.needs_items());
    let details = circuit.take_items().remove(0).details.unwrap();
    let load = details.load.unwrap();
    assert_eq!(
        (details.streams.first_items, load.running, load.success_us),
        (1, 0, 30_000)
    );

    circuit.pass(40_000);
    circuit.call(Outcome::Failure);
    circuit.gate.take_effects();
    circuit.end(call, Outcome::Success);
    assert!(
        !circuit.take_urgent() && circuit.gate.has_failed,
        "an old stream hides no failure"
    );
    assert_eq!(reported(&mut circuit), ([0, 1], [0, 1, 0]));
}

#[test]
fn a_cluster_that_wants_no_first_items_gets_only_the_end() {
    let mut circuit = closed(1, 1);
    let call = flowing(&mut circuit);
    assert_eq!(reported(&mut circuit), ([0, 0], [0, 0, 0]));
    circuit.end(call, Outcome::Success);
    assert_eq!(reported(&mut circuit), ([1, 0], [0, 0, 0]));
}

#[test]
fn after_a_break_streams_count_at_their_end_until_one_succeeds() {
    let mut circuit = adaptive();
    for _ in 0..3 {
        let call = flowing(&mut circuit);
        circuit.end(call, Outcome::Failure);
    }
    assert_eq!(reported(&mut circuit), ([1, 3], [1, 0, 3]));
    let call = flowing(&mut circuit);
    circuit.end(call, Outcome::Success);
    assert_eq!(reported(&mut circuit), ([1, 0], [0, 0, 0]));
    flowing(&mut circuit);
    assert_eq!(reported(&mut circuit), ([1, 0], [1, 0, 0]));
}

#[test]
fn a_client_error_or_a_reader_that_leaves_breaks_no_stream() {
    let mut circuit = adaptive();
    circuit.gate.settings.drop_limit = Some(Duration::from_secs(1));
    let [refused, left] = [(); 2].map(|()| flowing(&mut circuit));
    circuit.pass(5000);
    circuit.fail(refused, Outcomes::of_status(400));
    assert_eq!(circuit.finish(left, Ending::Dropped), CallOutcome::Ignored);
    assert_eq!(reported(&mut circuit), ([2, 1], [2, 0, 0]));
    assert_eq!(circuit.gate.longest_break, None);
}

#[test]
fn a_timeout_after_the_first_item_says_nothing_about_the_timeout_of_calls() {
    let mut circuit = adaptive();
    let call = flowing(&mut circuit);
    circuit.pass(9000);
    circuit.fail(call, Outcomes::failure("late", Some(class::TIMEOUT), None));
    let details = circuit.take_items().remove(0).details.unwrap();
    assert_eq!(
        (
            details.load.unwrap().timeout_ms,
            details.facts[0].shared.duration_ms
        ),
        (0, 0)
    );
}

#[test]
fn a_probe_must_flow_for_twice_as_long_as_streams_have_lasted() {
    for (broke_after_ms, needed_ms) in [(100, 3000), (4000, 8000), (60_000, 30_000)] {
        let mut circuit = adaptive();
        let [broken, old] = [(); 2].map(|()| flowing(&mut circuit));
        circuit.pass(broke_after_ms);
        circuit.end(broken, Outcome::Failure);
        circuit.update(wanting_first_items(StateName::HalfOpen, 3), Source::Stream);
        // A late success does not show that new streams work.
        circuit.end(old, Outcome::Success);
        circuit.take_items();

        let mut wait = circuit.wait();
        assert!(matches!(circuit.poll(&mut wait), Next::Acquire { .. }));
        let Next::Decided(Ok(mut probe)) = circuit.answer(&mut wait, Some(PermitId(9))) else {
            panic!("not admitted")
        };
        for ms in [500, needed_ms - 1, 1] {
            assert!(probe.is_probe() && circuit.gate.pending.items.is_empty());
            circuit.pass(ms);
            probe = item(&mut circuit, probe);
        }
        assert!(!probe.is_probe() && !circuit.gate.probes.is_running());
        circuit.end(probe, Outcome::Failure);
        let items = circuit.take_items().into_iter();
        let items: Vec<_> = items.map(|item| (item.permit, item.summary.failures)).collect();
        assert_eq!(items, [(Some(PermitId(9)), 0), (None, 1)]);
    }
}

#[test]
fn while_the_dependency_is_down_a_stream_counts_once_it_has_flowed() {
    for down in [true, false] {
        let mut circuit = adaptive();
        let broken = flowing(&mut circuit);
        circuit.end(broken, Outcome::Failure);
        circuit.take_items();
        let mut view = wanting_first_items(StateName::Closed, 1);
        view.message.rejection = Some(Box::new(v1::ViewRejection {
            down,
            ..Default::default()
        }));
        circuit.update(view, Source::Stream);
        let call = flowing(&mut circuit);
        circuit.pass(3000);
        item(&mut circuit, call);
        assert_eq!(reported(&mut circuit), ([down.into(), 0], [down.into(), 0, 0]));
    }
}

use std::sync::Barrier;
use std::time::{Duration, Instant};

use brama_core::event::{Event, EventKind};
use brama_core::policy::EffectivePolicy;
use brama_core::query::{CircuitStatus, Totals};
use brama_core::reply::ItemReply;
use brama_core::report::{Outcome, Summary};
use brama_core::{ClusterTime, SharedMetadata};
use proptest::prelude::*;

use super::admitted_call::AdmittedCall;
use super::details::View;
use super::rate_sample::ReportKind;
use super::*;
use crate::reports::item::Item;

// With the whole harness, an impl of `brama-raft` conflicts with `From<T> for Cursor`.
#[allow(unreachable_pub, reason = "it is a module of the harness")]
#[path = "../../../../tests/harness/src/size.rs"]
mod size;

pub(crate) fn circuit(on_unreachable: OnUnreachable) -> Arc<CachedCircuit> {
    let client = Arc::new(ClientState::new(on_unreachable));
    CachedCircuit::new(CircuitName::new(None, "payment_api").unwrap(), client)
}

pub(crate) fn clock() -> ClusterClock {
    ClusterClock::new(ClusterTime::from_micros(1_000_000))
}

pub(crate) fn status(state: StateName, generation: u64, revision: u64) -> CircuitStatus {
    let now = ClusterTime::from_micros(1_000_000);
    CircuitStatus {
        name: CircuitName::new(None, "payment_api").unwrap(),
        state,
        generation,
        failure_count: 0,
        policy: EffectivePolicy::default(),
        opened_at: (state != StateName::Closed).then_some(now),
        expires_at: (state == StateName::Open).then(|| now.plus_ms(5000)),
        openings_in_a_row: 0,
        last_success_at: None,
        last_failure_at: None,
        last_reason: Some("boom".into()),
        totals: Totals::default(),
        registered_at: now,
        changed_at: now,
        metadata: SharedMetadata::default(),
        revision,
        probes_in_flight: 0,
        probe_successes: 0,
        probe_failures: 0,
        half_open_until: None,
        ramp_ends_at: None,
        window: None,
        reporters: 0,
        last_classes: Vec::new(),
        slow_calls: 0,
        mode: None,
        slow_failures: 0,
        incident: None,
        shedding: None,
    }
}

/// The view of a node with a small fleet.
pub(crate) fn view(status: &CircuitStatus) -> View {
    crate::sync::legacy::views::view_of(status.clone(), clock())
}

pub(crate) fn closed(generation: u64, revision: u64) -> Arc<CachedCircuit> {
    let circuit = circuit(OnUnreachable::default());
    circuit.update_from_status(&status(StateName::Closed, generation, revision), &clock());
    circuit
}

fn event(kind: EventKind, state: StateName, generation: u64, revision: u64, failures: u32) -> Event {
    Event {
        revision,
        time: ClusterTime::from_micros(2_000_000),
        kind,
        previous_state: Some(state),
        new_state: Some(state),
        failure_count: failures,
        reason: Some("why".into()),
        generation,
        count: 1,
        openings_in_a_row: 1,
        ..Event::default()
    }
}

/// A call that the closed circuit admits.
fn admit(circuit: &CachedCircuit) -> AdmittedCall {
    let state = circuit.packed_state();
    assert!(state.is_closed());
    AdmittedCall::without_permit(state)
}

pub(crate) fn end(circuit: &CachedCircuit, call: AdmittedCall, outcome: Outcome) {
    match outcome {
        Outcome::Success => circuit.success(call),
        Outcome::Failure => _ = circuit.failure(call, outcome.into()),
        Outcome::Ignored => circuit.ignored(call),
    }
}

pub(crate) fn take_items(circuit: &CachedCircuit) -> Vec<Item> {
    let mut items = Vec::new();
    assert!(circuit.take_items(ReportKind::Regular, || true, |item| items.push(item)));
    items
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size::size(12, 64)))]

    /// Calls run one after the other on several threads, while items are taken and events arrive.
    /// The reported outcomes must be in the order of the calls.
    #[test]
    fn outcomes_of_dependent_calls_are_reported_in_order(
        script in proptest::collection::vec((0_usize..4, 0_u8..6), 1..200),
        event_positions in proptest::collection::vec(0_usize..200, 0..8),
    ) {
        let circuit = closed(3, 1);
        let position = Mutex::new(0_usize);
        let reported = Mutex::new(Summary::default());
        let report = |circuit: &CachedCircuit| {
            // The lock keeps the order in which the items are taken.
            let mut reported = reported.lock();
            for item in take_items(circuit) {
                assert_eq!(item.0.generation, Some(3));
                *reported = reported.then(&item.0.summary);
            }
        };
        let barrier = Barrier::new(5);
        std::thread::scope(|scope| {
            for thread in 0..4 {
                let (script, position, circuit, barrier) = (&script, &position, &circuit, &barrier);
                scope.spawn(move || {
                    barrier.wait();
                    loop {
                        // The lock is held during a call, so the next call depends on this one.
                        let mut position = position.lock();
                        match script.get(*position) {
                            None => return,
                            Some((owner, what)) if *owner == thread => {
                                let outcome = match what {
                                    0 => Outcome::Failure,
                                    1 => Outcome::Ignored,
                                    _ => Outcome::Success,
                                };
                                end(circuit, admit(circuit), outcome);
                                *position += 1;
                            }
                            Some(_) => {
                                drop(position);
                                std::thread::yield_now();
                            }
                        }
                    }
                });
            }
            scope.spawn(|| {
                barrier.wait();
                let mut revision = 1;
                while *position.lock() < script.len() {
                    report(&circuit);
                    // Events about failures of other clients must not change the order.
                    if event_positions.contains(&*position.lock()) {
                        revision += 1;
                        let failures = u32::from(revision % 2 == 0);
                        let failure = event(EventKind::Failure, StateName::Closed, 3, revision, failures);
                        circuit.update_from_event(&failure, &clock());
                    }
                    std::thread::yield_now();
                }
            });
        });
        report(&circuit);
        let outcomes = script.iter().map(|(_, what)| match what {
            0 => Outcome::Failure,
            1 => Outcome::Ignored,
            _ => Outcome::Success,
        });
        prop_assert_eq!(*reported.lock(), Summary::of_all(outcomes));
    }
}

#[test]
fn only_failures_and_the_success_after_one_are_reported_at_once() {
    let circuit = closed(1, 1);
    for _ in 0..100 {
        end(&circuit, admit(&circuit), Outcome::Success);
    }
    assert!(!circuit.client.has_urgent());
    end(&circuit, admit(&circuit), Outcome::Failure);
    assert_eq!(circuit.client.take_urgent().len(), 1);
    let items = take_items(&circuit);
    assert_eq!(
        (items[0].0.summary.successes, items[0].0.summary.trailing_failures),
        (100, 1)
    );
    end(&circuit, admit(&circuit), Outcome::Success);
    assert_eq!(
        circuit.client.take_urgent().len(),
        1,
        "it resets the cluster's failure count"
    );
    end(&circuit, admit(&circuit), Outcome::Success);
    assert!(!circuit.client.has_urgent());
    assert_eq!(take_items(&circuit)[0].0.summary.successes, 2);
    // The same applies after a failure of another client.
    circuit.update_from_event(&event(EventKind::Failure, StateName::Closed, 1, 2, 1), &clock());
    end(&circuit, admit(&circuit), Outcome::Success);
    assert_eq!(circuit.client.take_urgent().len(), 1);
}

#[test]
fn outcomes_belong_to_the_generation_of_their_admission() {
    let circuit = closed(1, 1);
    let late = [admit(&circuit), admit(&circuit)];
    end(&circuit, admit(&circuit), Outcome::Success);
    circuit.update_from_event(
        &event(EventKind::CircuitOpened, StateName::Open, 2, 2, 5),
        &clock(),
    );
    circuit.count_rejection();
    circuit.update_from_event(
        &event(EventKind::CircuitReset, StateName::Closed, 3, 3, 0),
        &clock(),
    );
    end(&circuit, admit(&circuit), Outcome::Success);
    end(&circuit, late[0], Outcome::Success);
    end(&circuit, late[1], Outcome::Failure);
    assert!(
        !circuit.packed_state().success_matters(),
        "a late failure does not count"
    );
    let reported: Vec<_> = take_items(&circuit)
        .iter()
        .map(|Item(item)| (item.generation, item.summary.successes, item.summary.failures))
        .collect();
    // The second item has the rejection.
    assert_eq!(
        reported,
        [(Some(1), 1, 0), (Some(2), 0, 0), (Some(3), 1, 0), (Some(1), 1, 1)]
    );
}

#[test]
fn older_messages_of_another_node_are_ignored() {
    let circuit = closed(4, 10);
    let state = |circuit: &CachedCircuit| {
        let state = circuit.packed_state();
        (state.tag(), state.generation())
    };
    circuit.update_from_status(&status(StateName::Open, 3, 8), &clock());
    circuit.update_from_event(
        &event(EventKind::CircuitOpened, StateName::Open, 3, 9, 5),
        &clock(),
    );
    circuit.update_not_registered(9, false);
    assert_eq!(state(&circuit), (Tag::Closed, 4));
    circuit.update_not_registered(11, false);
    assert_eq!(circuit.packed_state().tag(), Tag::NotRegistered);
    circuit.update_from_status(&status(StateName::Closed, 4, 10), &clock());
    assert_eq!(circuit.packed_state().tag(), Tag::NotRegistered);
    // A circuit that is registered again has a higher generation than before.
    circuit.update_from_event(
        &event(EventKind::Registration, StateName::Closed, 6, 12, 0),
        &clock(),
    );
    assert_eq!(state(&circuit), (Tag::Closed, 6));
    // The reply to a report arrives before the event, which has more details.
    let reply = ItemReply::Counted {
        late: false,
        state: StateName::Open,
        generation: 7,
        failure_count: 5,
    };
    circuit.update_from_reply(&reply, Some(&"boom".into()));
    assert_eq!(state(&circuit), (Tag::Open, 7));
    circuit.update_from_event(&event(EventKind::Failure, StateName::Closed, 6, 13, 5), &clock());
    assert_eq!(circuit.packed_state().tag(), Tag::Open);
    circuit.update_from_event(
        &event(EventKind::CircuitOpened, StateName::Open, 7, 14, 5),
        &clock(),
    );
    let details = circuit.details();
    assert_eq!(
        (details.reason.as_deref(), details.retry_after(Instant::now())),
        (Some("why"), None)
    );
}

#[test]
fn messages_of_another_cluster_replace_the_cached_state() {
    let circuit = closed(9, 90);
    circuit.accept_any_revision();
    assert!(circuit.packed_state().is_closed(), "until the first message");
    circuit.update_from_status(&status(StateName::Open, 2, 3), &clock());
    let state = circuit.packed_state();
    assert_eq!((state.tag(), state.generation()), (Tag::Open, 2));
    circuit.update_from_event(
        &event(EventKind::CircuitReset, StateName::Closed, 3, 4, 0),
        &clock(),
    );
    let state = circuit.packed_state();
    assert_eq!((state.tag(), state.generation()), (Tag::Closed, 3));
}

#[tokio::test(start_paused = true)]
async fn an_event_ends_the_pause_after_a_refused_permit() {
    let circuit = closed(1, 1);
    circuit.update_from_event(
        &event(EventKind::CircuitHalfOpened, StateName::HalfOpen, 2, 2, 0),
        &clock(),
    );
    let may_request = |circuit: &CachedCircuit| {
        let may_request = circuit.begin_permit_request();
        if may_request {
            assert!(!circuit.begin_permit_request(), "one permit, one request");
            circuit.end_permit_request();
        }
        may_request
    };
    assert!(may_request(&circuit));
    // After ten refusals, the pause is longer than this test.
    for _ in 0..10 {
        circuit.permit_refused(Some(Duration::from_secs(30)), Duration::ZERO);
    }
    assert!(!may_request(&circuit));
    // Another client has the permit, and then returns it.
    circuit.update_from_event(
        &event(EventKind::ProbeGranted, StateName::HalfOpen, 2, 3, 0),
        &clock(),
    );
    assert!(!may_request(&circuit));
    circuit.update_from_event(
        &event(EventKind::ProbeExpired, StateName::HalfOpen, 2, 4, 0),
        &clock(),
    );
    assert!(may_request(&circuit));
}

#[test]
fn waiting_outcomes_are_limited_and_dropped_ones_are_counted() {
    let circuit = closed(1, 1);
    let mut generation = 1;
    for _ in 0..300 {
        end(&circuit, admit(&circuit), Outcome::Failure);
        generation += 1;
        circuit.update_from_status(&status(StateName::Closed, generation, generation), &clock());
    }
    let kept = take_items(&circuit).len() as u64;
    let dropped = circuit.client.reports.dropped.load(Ordering::Relaxed);
    assert_eq!((kept, kept + dropped), (128, 300));
}

#[test]
fn the_view_decides_and_not_the_policy_in_its_status() {
    let circuit = circuit(OnUnreachable::default());
    let mut streamed = view(&status(StateName::Closed, 1, 1));
    (streamed.message.hold_after, streamed.message.report) = (2, Some(Default::default()));
    circuit.update(streamed, Source::Stream);
    // The response to a request has the same policy, with 5 attempts.
    circuit.update_from_response(&status(StateName::Closed, 1, 2));
    end(&circuit, admit(&circuit), Outcome::Failure);
    assert!(!circuit.client.has_urgent() && circuit.held_until().is_none());
    end(&circuit, admit(&circuit), Outcome::Failure);
    assert!(circuit.client.has_urgent() && circuit.held_until().is_some());
}

#[test]
fn the_stream_says_how_to_report_while_it_watches() {
    let circuit = circuit(OnUnreachable::default());
    let send = |revision, every_ms, source| {
        let mut view = view(&status(StateName::Closed, 1, revision));
        view.message.report.as_mut().unwrap().every_ms = every_ms;
        circuit.update(view, source);
        circuit.report_interval().map(|interval| interval.as_millis())
    };
    assert_eq!(send(1, 300, Source::Sync), Some(300));
    assert_eq!(send(2, 200, Source::Stream), Some(200));
    assert_eq!(send(9, 300, Source::Sync), Some(200));
    assert_eq!(send(3, 0, Source::Stream), None, "also with an older view");
    assert_eq!(circuit.details().revision, 9);
}

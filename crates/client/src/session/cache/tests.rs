use std::sync::atomic::Ordering;
use std::sync::{Arc, Barrier};

use brama_core::CircuitName;
use brama_core::circuit::StateName;
use brama_core::command::ReportItem;
use brama_core::report::{Outcome, Summary};
use parking_lot::Mutex;
use proptest::prelude::*;

use super::CachedCircuit;
use super::client_state::ClientState;
use super::registry::{MAX_CIRCUITS, Registry};
use crate::admission::tests::{TIME, status, view};
use crate::admission::{Ending, ReportKind, Source};
use crate::outcome::failure::Failure;
use crate::types::error::Error;

// With the whole harness, an impl of `brama-raft` conflicts with `From<T> for Cursor`.
#[allow(unreachable_pub, reason = "it is a module of the harness")]
#[path = "../../../../../tests/harness/src/size.rs"]
mod size;

fn name(identifier: impl ToString) -> CircuitName {
    CircuitName::new(None, &identifier.to_string()).unwrap()
}

fn closed(registry: &Registry, identifier: impl ToString) -> Arc<CachedCircuit> {
    let circuit = registry.get_or_insert(&name(identifier)).unwrap();
    circuit.adapt(|_| Some(view(&status(StateName::Closed, 3, 1))));
    circuit
}

/// Makes a call of a closed circuit, as a permit does.
fn end(circuit: &CachedCircuit, outcome: Outcome) {
    let key = circuit.admit_if_closed().unwrap();
    match outcome {
        Outcome::Success if circuit.count_success(key) => {}
        Outcome::Success => _ = circuit.end(key, Ending::Success),
        Outcome::Failure => _ = circuit.end(key, Ending::Failure(Failure::new("boom"))),
        Outcome::Ignored => _ = circuit.end(key, Ending::Ignored),
    }
}

fn take_items(circuit: &CachedCircuit) -> Vec<ReportItem> {
    let mut items = Vec::new();
    assert!(circuit.take_items(ReportKind::Regular, |item| {
        items.push(item);
        true
    }));
    items
}

#[test]
fn an_opening_in_the_response_to_an_offline_client_ends_without_a_stream() {
    let client = Arc::new(ClientState::default());
    let registry = Registry::new(client.clone());
    let circuit = closed(&registry, "payment_api");
    let go_offline = || registry.change_all(|gate, now| gate.go_offline(now));
    client.connectivity.enter_degraded(go_offline);
    let mut open = status(StateName::Open, 4, 2);
    open.expires_at = Some(TIME.plus_ms(1));
    circuit.update(view(&open), Source::Sync);
    std::thread::sleep(std::time::Duration::from_millis(5));
    let verdict = circuit.change(|gate, now| gate.try_decide(crate::admission::Inside::Nothing, now));
    assert!(matches!(verdict, Some(Ok(_))));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size::size(12, 64)))]

    /// Calls run one after the other on several threads, while items are taken and views arrive.
    /// The reported outcomes must be in the order of the calls.
    #[test]
    fn outcomes_of_dependent_calls_are_reported_in_order(
        script in proptest::collection::vec((0_usize..4, 0_u8..6), 1..200),
        view_positions in proptest::collection::vec(0_usize..200, 0..8),
    ) {
        let circuit = closed(&Registry::new(Arc::default()), "payment_api");
        let position = Mutex::new(0_usize);
        let reported = Mutex::new(Summary::default());
        let report = |circuit: &CachedCircuit| {
            // The lock keeps the order in which the items are taken.
            let mut reported = reported.lock();
            for item in take_items(circuit) {
                assert_eq!(item.generation, Some(3));
                *reported = reported.then(&item.summary);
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
                                end(circuit, outcome);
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
                    // Views about failures of other clients must not change the order.
                    if view_positions.contains(&*position.lock()) {
                        revision += 1;
                        let mut changed = status(StateName::Closed, 3, revision);
                        changed.failure_count = u32::from(revision % 2 == 0);
                        circuit.adapt(|_| Some(view(&changed)));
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
fn a_full_registry_evicts_circuits_without_a_handle_and_reports_their_outcomes() {
    let client = Arc::new(ClientState::default());
    let registry = Registry::new(client.clone());
    let held = registry.handle(&name("held")).unwrap();
    let (idle, busy) = (closed(&registry, "idle"), closed(&registry, "busy"));
    end(&idle, Outcome::Success);
    let running = idle.admit_if_closed().unwrap();
    for number in 0..MAX_CIRCUITS {
        let circuit = registry.get_or_insert(&name(number)).unwrap();
        if number % 1000 == 0 {
            end(&busy, Outcome::Failure);
            take_items(&busy);
            client.take_urgent();
        }
        assert!(Arc::ptr_eq(&circuit, &registry.get(&name(number)).unwrap()));
    }
    assert!(registry.all().len() < MAX_CIRCUITS * 2 / 3);
    assert!(Arc::ptr_eq(&held.0, &registry.get(&name("held")).unwrap()));
    assert!(registry.get(&name("busy")).is_some() && registry.get(&name("idle")).is_none());
    for _ in ["the counted success", "the one that was running"] {
        let urgent = client.take_urgent();
        assert!(urgent.len() == 1 && Arc::ptr_eq(&urgent[0], &idle));
        assert_eq!(take_items(&idle)[0].summary.successes, 1);
        assert!(!idle.count_success(running));
        idle.end(running, Ending::Success);
    }
    assert_eq!(client.reports.dropped.load(Ordering::Relaxed), 0);
}

#[test]
fn only_handles_can_fill_the_registry() {
    let registry = Registry::new(Arc::default());
    let mut handles: Vec<_> = (0..MAX_CIRCUITS)
        .map(|number| registry.handle(&name(number)).unwrap())
        .collect();
    assert!(matches!(
        registry.handle(&name("more")),
        Err(Error::LimitReached { .. })
    ));
    handles.pop();
    registry.handle(&name("more")).unwrap();
}

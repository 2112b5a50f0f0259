//! The memory of the controller is bounded, and can be lost.

use brama_controller::{Controller, Tuning};
use brama_core::circuit::StateName;
use brama_core::controller::decision::{Action, MAX_CLIENTS};
use brama_core::limits::{MAX_REASON_BYTES, SESSION_IDLE_MS};
use brama_core::policy::Policy;
use brama_core::report::Outcome;
use brama_core::{CircuitName, Machine};

use crate::fleet::Fleet;
use crate::size::size;

fn restart(fleet: &mut Fleet) {
    fleet.machine = Machine::thaw(fleet.machine.freeze());
    fleet.controller = Controller::default();
}

fn rows(fleet: &Fleet) -> usize {
    format!("{:?}", fleet.controller).matches(" Client {").count()
}

#[test]
fn a_restart_in_an_outage_causes_no_rush_and_no_lasting_stop() {
    for ms in [0, 250, 500, 1250, 1500, 9000] {
        let mut fleet = Fleet::established(6, Policy::new());
        fleet.run(ms, |_| false);
        restart(&mut fleet);
        fleet.run(120_000 - ms, |_| false);
        assert!(
            fleet.status().totals.failures <= 6 + 25,
            "{ms}: {:?}",
            fleet.periods()
        );
        fleet.run(62_000, |_| true);
        assert_eq!(
            (fleet.status().state, fleet.suspended()),
            (StateName::Closed, vec![])
        );
    }
}

#[test]
fn pauses_continue_after_a_restart() {
    let [kept, lost] = [false, true].map(|restarts| {
        let mut fleet = Fleet::established(3, Policy::new());
        fleet.run(5000, |client| client != 1);
        if restarts {
            restart(&mut fleet);
        }
        fleet.run(30_000, |client| client != 1);
        fleet.actions
    });
    assert_eq!(kept, lost);
}

#[test]
fn rows_are_bounded_and_end_with_their_sessions() {
    let mut fleet = Fleet::new(2 * MAX_CLIENTS as u128, Policy::new());
    fleet.run(250, |_| true);
    assert!((MAX_CLIENTS / 2..=MAX_CLIENTS).contains(&rows(&fleet)));
    fleet.pass(2 * SESSION_IDLE_MS);
    assert_eq!((rows(&fleet), fleet.controller.next_due()), (0, None));
    assert_eq!(fleet.controller.bytes(), 0);
}

/// For a fleet whose clients report in turn: the suspended clients, the open periods, and how many
/// clients may probe at once after the first probe has failed.
fn decisions_for(clients: u128) -> (Vec<u128>, Vec<u64>, usize) {
    let mut fleet = Fleet::new(clients, Policy::new());
    // Each client calls once in a second. Three are sick, and call in each tenth of it.
    let sick = [7, clients / 2, clients - 3];
    let second = |fleet: &mut Fleet, has_sick: bool| {
        for tenth in 0..10 {
            fleet.pass(100);
            for client in (1..=clients).filter(|client| client % 10 == tenth) {
                if !(has_sick && sick.contains(&client)) {
                    fleet.call(client, true);
                }
            }
            for client in sick.iter().filter(|_| has_sick) {
                fleet.call(*client, false);
            }
        }
    };
    for _ in 0..2 {
        second(&mut fleet, false);
        fleet.pass(2500);
    }
    second(&mut fleet, true);
    // A new release fails from its start, with six processes at once.
    for _ in 0..5 {
        fleet.fail(clients + 1..clients + 7);
    }
    second(&mut fleet, true);
    let index_of = |client: u128| {
        sick.iter()
            .position(|sick| *sick == client)
            .map(|index| index as u128)
    };
    let suspended = fleet.suspended().into_iter();
    let suspended = suspended.map(|client| index_of(client).unwrap_or_else(|| 10 + client - clients));
    let suspended = suspended.collect();
    // The reports of a large fleet remove the event of an opening.
    let opens = |action: &Action| matches!(action, Action::Open { .. });
    assert!(!fleet.actions.iter().any(opens));

    // The dependency dies. The first calls come from clients that a full table has no row for.
    fleet.fail((0..5).map(|n| clients * 3 / 4 + 10 * n + 5));
    for call in 0..80 {
        fleet.pass(100);
        fleet.call(clients * 4 / 5 + call, false);
    }
    let mut orders = fleet.actions.iter().filter_map(|action| match action {
        Action::OrderProbes(order) => Some(order),
        _ => None,
    });
    let delays_ms = orders.nth(1).unwrap().delays_ms.values();
    let first = delays_ms.filter(|delay_ms| **delay_ms == 0).count();
    (suspended, fleet.periods(), first)
}

#[test]
fn a_fleet_with_more_clients_than_rows_gets_the_decisions_of_a_small_one() {
    let expected = decisions_for(1000);
    assert_eq!(expected.0, [0, 1, 2, 11, 12, 13, 14, 15, 16]);
    assert_eq!(expected.1[..4], [1000, 1250, 1562, 1952]);
    assert_eq!(
        expected.2, 6,
        "each client that has failed once may have a stale connection"
    );
    assert_eq!(decisions_for(size(10_000, 100_000)), expected);
}

/// Lets 20 clients call each of these circuits, twice.
fn with_circuits(circuits: usize, policy: &Policy, max_bytes: usize) -> Fleet {
    let mut fleet = Fleet::new(20, Policy::new());
    fleet.controller = Controller::new(Tuning {
        max_bytes,
        ..Tuning::default()
    });
    (0..circuits).for_each(|circuit| fleet.register(&circuit.to_string(), policy.clone()));
    for _ in 0..2 {
        fleet.pass(6000);
        for circuit in 0..circuits {
            fleet.name = CircuitName::new(None, &circuit.to_string()).unwrap();
            fleet
                .clients
                .clone()
                .for_each(|client| assert!(fleet.call(client, true)));
            assert!(fleet.controller.bytes() <= max_bytes);
        }
    }
    fleet
}

#[test]
fn tables_that_are_cut_to_their_fewest_rows_still_give_short_periods() {
    let mut fleet = with_circuits(100, &Policy::new(), 400_000);
    assert!((400..=800).contains(&rows(&fleet)), "{}", rows(&fleet));
    fleet.run(750, |_| false);
    assert_eq!(fleet.periods(), [1000]);
}

/// A circuit beside so many small ones that tables are cut to their fewest rows. Its clients have
/// called once a second.
fn large_beside_small(clients: u128, policy: Policy) -> Fleet {
    let mut fleet = with_circuits(100, &Policy::new(), 400_000);
    fleet.register("large", policy);
    for _ in 0..8 {
        for client in 1..=clients {
            fleet.pass(u64::from(client % (clients / 1000) == 0));
            fleet.report_timed(client, Outcome::Success, 20_000);
        }
    }
    fleet
}

#[test]
fn many_small_circuits_do_not_let_a_broken_release_open_a_large_one() {
    let mut fleet = large_beside_small(2000, Policy::new());
    for client in 5001..5021 {
        fleet.call(client, false);
    }
    fleet.pass(1000);
    assert_eq!(fleet.status().generation, 1);
}

#[test]
fn the_adaptive_formulas_know_the_size_of_a_fleet_from_a_sample() {
    let mut fleet = large_beside_small(2000, Policy::new().adaptive(true));
    for client in 1..=200 {
        fleet.pass(1);
        fleet.report_timed(client, Outcome::Failure, 20_000);
    }
    let mut inputs = fleet.reasons.iter().flat_map(|reason| &reason.inputs);
    let (_, clients) = inputs.find(|(name, _)| *name == "clients").unwrap();
    assert!((1300.0..3000.0).contains(clients), "{clients}");
}

#[test]
fn a_circuit_that_has_lost_its_table_still_stops_and_returns() {
    let mut fleet = with_circuits(100, &Policy::new().adaptive(true), 100_000);
    assert!(rows(&fleet) < 400);
    fleet.name = CircuitName::new(None, "50").unwrap();
    fleet.run(2000, |_| false);
    assert!(fleet.status().incident.is_some());
    fleet.run(70_000, |_| true);
    assert_eq!(fleet.status().incident, None);
}

#[test]
fn only_the_first_suspensions_have_whole_reasons() {
    let mut fleet = Fleet::established(2, Policy::new());
    fleet.reason = Some("x".repeat(MAX_REASON_BYTES).into());
    for client in 10..310 {
        fleet.fail([client; 5]);
        fleet.call(1, true);
    }
    let length = |action: &Action| match action {
        Action::Suspend { reason, .. } => reason.as_deref().map(str::len),
        _ => None,
    };
    let lengths: Vec<_> = fleet.actions.iter().filter_map(length).collect();
    assert_eq!(lengths, [vec![MAX_REASON_BYTES; 256], vec![64; 44]].concat());
}

/// The absurd number overflows when a circuit waits, which only a debug build notices.
#[cfg(debug_assertions)]
#[test]
fn a_panic_costs_one_circuit_its_table() {
    let mut fleet = Fleet::new(6, Policy::new());
    fleet.controller = Controller::new(Tuning {
        round_trip_ms: u64::MAX,
        ..Tuning::default()
    });
    fleet.run(6000, |_| true);
    fleet.register("b", Policy::new());
    fleet.run(6000, |_| true);
    assert_eq!(rows(&fleet), 12);
    fleet.fail([1, 2, 3, 1, 2]);
    assert_eq!((fleet.controller.panics(), rows(&fleet)), (1, 6));
    fleet.pass(450);
    assert_eq!(fleet.periods(), [60_000]);
}

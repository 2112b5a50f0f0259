//! A stall of the cluster is no silence of its clients.

use brama_core::policy::Policy;

use crate::fleet::Fleet;

/// Each policy with stalls of several lengths, after which the controller is the same or a new one.
fn stalled_fleets() -> impl Iterator<Item = (Fleet, String)> {
    let cases = [4000, 8000, 40_000, 95_000, 500_000].into_iter().flat_map(|ms| {
        [(false, false), (false, true), (true, false), (true, true)]
            .map(|(adaptive, restarts)| (ms, adaptive, restarts))
    });
    cases.map(|(ms, adaptive, restarts)| {
        let mut fleet = Fleet::established(6, Policy::new().adaptive(adaptive));
        if restarts {
            fleet.restart();
        }
        fleet.stall(ms);
        (
            fleet,
            format!("{ms} ms, adaptive: {adaptive}, restarts: {restarts}"),
        )
    })
}

#[test]
fn a_sick_client_that_returns_first_is_only_suspended() {
    for (mut fleet, case) in stalled_fleets() {
        fleet.clients = 1..2;
        fleet.fail([1; 4]);
        fleet.run(2000, |_| false);
        fleet.clients = 1..7;
        fleet.run(10_000, |client| client > 1);
        assert_eq!(
            (fleet.incidents(), fleet.suspended()),
            (vec![], vec![1]),
            "{case}"
        );
    }
}

#[test]
fn a_dependency_that_has_died_meanwhile_still_stops_the_fleet() {
    for (mut fleet, case) in stalled_fleets() {
        for returned in 2..=7 {
            fleet.clients = 1..returned;
            fleet.run(500, |_| false);
        }
        fleet.run(2000, |_| false);
        assert!(fleet.status().incident.is_some(), "{case}");
    }
}

#[test]
fn clients_that_do_not_return_are_not_awaited_for_ever() {
    for (mut fleet, case) in stalled_fleets() {
        fleet.clients = 1..2;
        fleet.run(35_000, |_| false);
        assert!(fleet.status().incident.is_some(), "{case}");
    }
}

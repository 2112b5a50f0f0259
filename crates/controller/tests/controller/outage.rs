//! Rules 5 to 7: the open periods, the probes, and the suspensions in an outage.

use brama_core::circuit::StateName;
use brama_core::policy::{Expiry, Policy};

use crate::fleet::Fleet;

#[test]
fn the_periods_of_a_fleet_grow_from_a_second_to_a_minute() {
    let mut fleet = Fleet::established(10, Policy::new());
    fleet.run(400_000, |_| false);
    let periods = fleet.periods();
    assert_eq!(periods[..3], [1000, 1250, 1562]);
    assert!(
        periods.is_sorted() && periods.ends_with(&[60_000; 2]),
        "{periods:?}"
    );
    fleet.run(62_000, |_| true);
    fleet.run(1000, |_| false);
    assert_eq!(fleet.periods()[periods.len()..], [1000]);
}

#[test]
fn one_client_a_new_circuit_and_a_set_expiry_keep_the_fixed_period() {
    let mut young = Fleet::new(4, Policy::new());
    young.run(4000, |_| true);
    for mut fleet in [
        Fleet::established(1, Policy::new()),
        young,
        Fleet::established(4, Policy::new().expiry(Expiry::Ms(60_000))),
    ] {
        fleet.run(2000, |_| false);
        assert_eq!(fleet.periods(), [60_000]);
    }
}

#[test]
fn a_dead_dependency_gets_at_most_25_probes_in_two_minutes() {
    for clients in [2, 5, 100] {
        let mut fleet = Fleet::established(clients, Policy::new());
        fleet.run(120_000, |_| false);
        assert!((2..=25).contains(&fleet.probes.len()), "{:?}", fleet.probes);
    }
}

#[test]
fn the_client_with_the_fewest_failures_probes_first() {
    let mut fleet = Fleet::established(3, Policy::new());
    fleet.fail([1, 1, 1, 2, 2]);
    fleet.pass(450);
    fleet.run(2000, |_| true);
    assert_eq!(fleet.probes, [3]);
}

#[test]
fn a_small_fleet_of_sick_clients_probes_in_each_open_period() {
    for clients in [2, 3] {
        let mut fleet = Fleet::established(clients, Policy::new());
        fleet.run(20_000, |_| false);
        fleet.run(10_000, |_| true);
        assert_eq!(fleet.status().state, StateName::Closed);
        assert_eq!(fleet.probes.len(), fleet.periods().len());
    }
}

#[test]
fn the_failed_probes_of_a_sick_client_keep_no_healthier_one_waiting() {
    let mut fleet = Fleet::established(3, Policy::new());
    fleet.run(5000, |client| client != 1);
    fleet.fail([2, 3, 2, 3, 2]);
    // Only the sick client calls, and the others still count as present.
    fleet.clients = 1..2;
    fleet.run(3500, |_| false);
    assert_eq!((&fleet.probes[..], fleet.periods()), (&[1][..], vec![1000]));
    assert!(fleet.call(3, true));
    assert_eq!(fleet.status().state, StateName::Closed);
}

#[test]
fn a_sick_client_keeps_probing_if_the_healthier_ones_have_left() {
    let mut fleet = Fleet::established(3, Policy::new());
    fleet.run(5000, |client| client != 1);
    fleet.fail([2, 3, 2, 3, 2]);
    fleet.clients = 1..2;
    fleet.run(20_000, |_| false);
    assert!((4..=9).contains(&fleet.probes.len()), "{:?}", fleet.probes);
    fleet.run(10_000, |_| true);
    assert_eq!(fleet.status().state, StateName::Closed);
}

#[test]
fn a_suspension_survives_an_outage() {
    let mut fleet = Fleet::established(4, Policy::new());
    fleet.run(10_000, |client| client != 1);
    fleet.run(1000, |_| false);
    assert_eq!(
        (fleet.status().state, fleet.suspended()),
        (StateName::Open, vec![1])
    );
    fleet.run(1000, |client| client != 1);
    assert_eq!(
        (fleet.status().state, fleet.suspended()),
        (StateName::Closed, vec![1])
    );
}

#[test]
fn the_first_client_that_notices_an_outage_is_resumed() {
    let mut fleet = Fleet::established(4, Policy::new());
    fleet.fail([1; 5]);
    assert_eq!(fleet.suspended(), [1]);
    fleet.pass(450);
    assert_eq!(
        (fleet.status().state, fleet.suspended()),
        (StateName::Open, vec![])
    );
}

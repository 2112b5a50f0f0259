//! The return of one suspended client ends the pauses of those that were suspended with it.

use brama_controller::Rule;
use brama_core::policy::Policy;

use crate::fleet::Fleet;

/// The clients 1 to 20 of 30 have failed for 20 s.
fn with_sick_zone(policy: Policy) -> Fleet {
    let mut fleet = Fleet::established(30, policy);
    fleet.run(20_000, |client| client > 20);
    assert_eq!(fleet.suspended().len(), 20);
    fleet
}

fn adaptive() -> Policy {
    Policy::new().adaptive(true)
}

fn ended_pauses(fleet: &Fleet) -> usize {
    let rules = fleet.reasons.iter().map(|reason| reason.rule);
    rules.filter(|rule| *rule == Rule::OtherReturned).count()
}

#[test]
fn a_zone_returns_with_its_first_client() {
    let mut fleet = with_sick_zone(adaptive());
    // All pauses end, and then those of all but the first client begin anew.
    fleet.clients = 21..31;
    fleet.run(3000, |_| true);
    fleet.fail(2..=20);
    fleet.pass(10);
    assert!(fleet.call(1, true));
    fleet.clients = 1..31;
    fleet.run(250, |_| true);
    assert_eq!(fleet.suspended(), []);
}

#[test]
fn clients_that_are_still_sick_probe_once_more_and_stay_suspended() {
    let mut fleet = with_sick_zone(adaptive());
    fleet.run(10_000, |client| client == 1 || client > 20);
    assert_eq!((fleet.suspended().len(), ended_pauses(&fleet)), (19, 19));
}

#[test]
fn clients_that_return_one_by_one_cause_few_probes() {
    let mut fleet = with_sick_zone(adaptive());
    for returned in 1..=20 {
        fleet.run(4000, |client| client <= returned || client > 20);
    }
    fleet.run(4000, |_| true);
    // The suspensions are about 20, 40 and 80 s old at the three returns that are news.
    assert!(ended_pauses(&fleet) <= 19 + 15 + 5, "{}", ended_pauses(&fleet));
    assert_eq!(fleet.suspended(), []);
}

#[test]
fn the_return_of_a_client_with_a_later_fault_ends_no_pause() {
    let mut fleet = with_sick_zone(adaptive());
    fleet.run(6000, |client| client > 21);
    assert_eq!(fleet.suspended().len(), 21);
    fleet.run(6000, |client| client > 20);
    assert_eq!((fleet.suspended().len(), ended_pauses(&fleet)), (20, 0));
}

#[test]
fn the_built_in_policy_keeps_its_pauses() {
    let mut fleet = with_sick_zone(Policy::new());
    fleet.run(40_000, |client| client == 1 || client > 20);
    assert_eq!((fleet.suspended().len(), ended_pauses(&fleet)), (19, 0));
}

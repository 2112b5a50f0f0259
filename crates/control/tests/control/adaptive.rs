//! The phases of an adaptive circuit. `bench/outages` judges the limits that it finds.

use brama_control::{Controller, Rule};
use brama_core::Machine;
use brama_core::circuit::StateName;
use brama_core::policy::Policy;
use brama_core::shedding::SheddingCause;

use crate::fleet::Fleet;

fn adaptive() -> Policy {
    Policy::new().adaptive(true)
}

fn share(fleet: &Fleet) -> f64 {
    fleet.status().shedding.map_or(1.0, |shedding| shedding.share())
}

#[test]
fn a_healthy_fleet_with_stray_errors_causes_no_decision() {
    let (mut fleet, mut calls) = (Fleet::established(12, adaptive()), 0);
    fleet.run(60_000, |_| {
        calls += 1;
        calls % 7 != 0
    });
    assert_eq!(fleet.actions, []);
}

#[test]
fn a_fleet_in_which_nothing_succeeds_stops_and_returns() {
    let mut fleet = Fleet::established(12, adaptive());
    fleet.run(2000, |_| false);
    let status = fleet.status();
    assert_eq!(status.state, StateName::Closed);
    assert_eq!(status.shedding.unwrap().cause, SheddingCause::Outage);
    assert!(share(&fleet) < 0.2 && status.incident.is_some());
    fleet.run(15_000, |_| true);
    assert_eq!((fleet.status().shedding, fleet.status().incident), (None, None));
}

#[test]
fn a_sick_client_is_suspended_and_the_others_are_not_limited() {
    let mut fleet = Fleet::established(12, adaptive());
    fleet.run(20_000, |client| client != 1);
    assert_eq!((fleet.suspended(), fleet.status().shedding), (vec![1], None));
}

#[test]
fn a_single_client_with_few_calls_has_a_plain_breaker() {
    let mut fleet = Fleet::established(1, adaptive());
    fleet.run(1250, |_| false);
    assert_eq!((fleet.periods(), fleet.status().shedding), (vec![60_000], None));
}

#[test]
fn a_shedding_ends_when_nobody_calls() {
    let mut fleet = Fleet::established(12, adaptive());
    fleet.run(2000, |_| false);
    fleet.pass(20_000);
    assert!(fleet.status().shedding.is_some());
    fleet.pass(30_000);
    assert_eq!(fleet.status().shedding, None);
}

#[test]
fn a_new_controller_continues_the_stop_and_ends_it() {
    let mut fleet = Fleet::established(12, adaptive());
    fleet.run(2000, |_| false);
    let since = fleet.status().shedding.unwrap().since;
    fleet.machine = Machine::thaw(fleet.machine.freeze());
    fleet.controller = Controller::default();
    fleet.run(40_000, |_| false);
    assert!(share(&fleet) < 0.2);
    assert_eq!(fleet.status().shedding.unwrap().since, since);
    fleet.run(15_000, |_| true);
    assert_eq!(fleet.status().shedding, None);
}

#[test]
fn a_follower_keeps_no_stop_that_the_leader_has_not_decided() {
    let mut fleet = Fleet::established(12, adaptive());
    let id = fleet.machine.circuit_id(&fleet.name).unwrap();
    fleet.follows = true;
    fleet.run(2000, |_| false);
    assert!(fleet.controller.limits_calls(id));
    fleet.run(5000, |_| true);
    assert!(!fleet.controller.limits_calls(id));
    fleet.follows = false;
    fleet.run(5000, |_| true);
    assert_eq!(fleet.actions, []);
}

#[test]
fn wrong_requests_stop_nobody_but_a_dependency_that_refuses_all_callers_does() {
    for (class, stops) in [("404", false), ("NOT_FOUND", false), ("401", true), ("503", true)] {
        let mut fleet = Fleet::established(4, adaptive());
        fleet.class = Some(class);
        fleet.run(40_000, |_| false);
        assert_eq!(share(&fleet) < 0.2, stops, "{class}");
        assert_eq!(fleet.actions.is_empty(), !stops, "{class}");
    }
}

#[test]
fn each_decision_of_an_outage_names_its_rule_and_its_figures() {
    let mut fleet = Fleet::established(12, adaptive());
    fleet.run(2000, |_| false);
    fleet.run(15_000, |_| true);
    let first = fleet.reasons[0].to_string();
    assert!(
        first.starts_with("nothing_succeeds: failures=") && first.ends_with(" clients=12"),
        "{first}"
    );
    assert!(fleet.reasons.iter().all(|reason| !reason.inputs.is_empty()));
    let rules = fleet.reasons.iter().map(|reason| reason.rule);
    let rules: Vec<_> = rules.filter(|rule| *rule != Rule::Adjust).collect();
    assert_eq!(
        rules,
        [Rule::NothingSucceeds, Rule::Recovery, Rule::Unused, Rule::Calm]
    );
}

#[test]
fn the_pauses_of_the_trickle_grow_to_under_five_seconds() {
    let mut fleet = Fleet::established(12, adaptive());
    fleet.run(500, |_| false);
    let pause_ms = |_| {
        let failed_at = fleet.now;
        fleet.fail(1..=12);
        fleet.pass(50);
        while share(&fleet) < 1e-4 {
            fleet.pass(50);
        }
        failed_at.ms_until(fleet.now)
    };
    let pauses: Vec<_> = (0..80).map(pause_ms).collect();
    assert!(
        pauses.is_sorted() && pauses[0] < 100 && (4000..4500).contains(&pauses[79]),
        "{pauses:?}"
    );
}

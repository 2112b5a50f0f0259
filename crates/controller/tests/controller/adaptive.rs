//! The phases of an adaptive circuit. `bench/outages` tests the limits that it finds.

use brama_controller::{Controller, Rule};
use brama_core::circuit::StateName;
use brama_core::event::incident::Trigger;
use brama_core::policy::{ClassRule, Policy};
use brama_core::report::Outcome;
use brama_core::status::shedding::SheddingCause;
use brama_core::{FeatureLevel, Machine, Summary};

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
fn a_wrong_time_does_not_keep_a_sick_client_calling() {
    let mut fleet = Fleet::established(12, adaptive());
    for _ in 0..12 {
        fleet.pass(250);
        (2..=12).for_each(|client| fleet.report_timed(client, Outcome::Success, 20_000));
        fleet.report_timed(1, Outcome::Failure, 300_000_000);
    }
    assert_eq!(fleet.suspended(), [1]);
}

/// A fleet whose calls have become slower, and have then failed for a second.
fn failing_after_a_rise(level: FeatureLevel, usual_us: u64) -> Fleet {
    let mut fleet = Fleet::at_level(level, 12, adaptive());
    fleet.run(6000, |_| true);
    let mut play = |calls: u64, outcome, success_us| {
        for call in 0..calls {
            fleet.pass(25);
            fleet.report_timed(u128::from(1 + call % 12), outcome, success_us);
        }
    };
    play(400, Outcome::Success, usual_us);
    (2..8).for_each(|factor| play(5, Outcome::Success, factor * usual_us));
    play(40, Outcome::Failure, 7 * usual_us);
    fleet
}

#[test]
fn failures_after_a_rise_of_microseconds_are_an_outage() {
    for (usual_us, cause) in [(50, SheddingCause::Outage), (20_000, SheddingCause::Overload)] {
        let fleet = failing_after_a_rise(FeatureLevel::NEWEST, usual_us);
        assert_eq!(fleet.status().shedding.unwrap().cause, cause, "{usual_us}");
    }
}

/// The cause of each incident so far, and whether it has ended.
fn causes(fleet: &Fleet) -> Vec<(SheddingCause, bool)> {
    let mut incidents = fleet.incidents();
    if let Some(lasting) = fleet.status().incident {
        incidents.retain(|incident| incident.id != lasting.id);
        incidents.push(*lasting);
    }
    let causes = incidents.iter().map(|incident| match incident.trigger {
        Trigger::Shedding(shedding) => (shedding.cause, incident.ended_at.is_some()),
        _ => panic!("{incident:?}"),
    });
    causes.collect()
}

#[test]
fn an_overload_in_which_all_calls_keep_failing_becomes_an_outage_that_no_silence_ends() {
    let mut fleet = failing_after_a_rise(FeatureLevel::NEWEST, 20_000);
    assert_eq!(causes(&fleet), [(SheddingCause::Overload, false)]);
    fleet.run(20_000, |_| false);
    fleet.pass(300_000);
    assert_eq!(causes(&fleet), [(SheddingCause::Outage, false)]);
    fleet.run(5000, |_| true);
    assert_eq!(causes(&fleet), [(SheddingCause::Outage, true)]);
}

#[test]
fn an_overload_that_a_stop_cures_stays_one_and_so_does_any_below_level_14() {
    for (level, failing_ms) in [(FeatureLevel::NEWEST, 0), (FeatureLevel::THIRTEENTH, 20_000)] {
        let mut fleet = failing_after_a_rise(level, 20_000);
        fleet.run(failing_ms, |_| false);
        fleet.run(5000, |_| true);
        fleet.pass(60_000);
        assert_eq!(causes(&fleet), [(SheddingCause::Overload, true)], "{level}");
    }
}

#[test]
fn wrong_requests_open_the_circuit_of_a_single_client_only_by_a_rule_of_the_user() {
    let by_class = adaptive().class("4xx", ClassRule::MaxAttempts(5));
    for (policy, opens) in [
        (adaptive(), false),
        (adaptive().max_attempts(5), true),
        (by_class, true),
    ] {
        let mut fleet = Fleet::new(1, policy);
        fleet.class = Some("404");
        fleet.run(5000, |_| false);
        fleet.class = Some("503");
        fleet.run(1000, |_| false);
        assert_eq!(fleet.status().state == StateName::Open, opens);
        fleet.run(250, |_| false);
        assert_eq!(fleet.status().state, StateName::Open);
    }
}

#[test]
fn a_job_that_calls_a_dead_dependency_now_and_then_has_one_incident() {
    let mut fleet = Fleet::established(3, adaptive());
    for _ in 0..3 {
        fleet.run(6000, |_| false);
        assert!(share(&fleet) < 1.0, "{:?}", fleet.reasons);
        fleet.pass(94_000);
        assert!(share(&fleet) == 1.0 && fleet.status().incident.is_some());
    }
    fleet.call(1, true);
    let events = fleet.machine.kept_events_after(0);
    let incidents = events.filter_map(|event| event.details.as_ref()?.incident.as_ref());
    let has_ended: Vec<_> = incidents.map(|incident| incident.ended_at.is_some()).collect();
    assert_eq!(has_ended, [false, true]);
}

#[test]
fn a_stop_exempts_a_healthy_client_until_it_fails() {
    let exempt = |fleet: &Fleet| {
        let circuit = fleet.machine.health(&fleet.name).unwrap();
        circuit.exempt_clients().collect::<Vec<_>>()
    };
    let mut fleet = Fleet::established(12, adaptive());
    for _ in 0..2 {
        fleet.fail(1..=10);
        fleet.pass(100);
    }
    assert_eq!(exempt(&fleet), [11, 12]);
    fleet.fail([11]);
    fleet.pass(10);
    assert_eq!(exempt(&fleet), [12]);
    fleet.call(12, true);
    fleet.pass(10);
    assert_eq!(exempt(&fleet), []);
}

/// The example of "Choose a policy".
#[test]
fn with_the_errors_of_callers_ignored_a_quota_and_a_refused_key_still_count() {
    let off = ClassRule::MaxAttempts(u32::MAX);
    let policy = adaptive().class("4xx", ClassRule::Ignored);
    let policy = policy.class("401", off).class("429", off);
    for (class, successes, cause) in [
        ("418", 0, None),
        ("429", 1, Some(SheddingCause::Throttling)),
        ("401", 0, Some(SheddingCause::Outage)),
    ] {
        let (mut fleet, mut calls) = (Fleet::established(12, policy.clone()), 0);
        fleet.class = Some(class);
        fleet.run(5000, |_| {
            calls += 1;
            calls % 2 < successes
        });
        let status = fleet.status();
        let found = status.shedding.map(|shedding| shedding.cause);
        assert_eq!((status.state, found), (StateName::Closed, cause), "{class}");
    }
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
fn a_new_controller_knows_the_wait_after_a_limit_that_did_not_help() {
    let (mut fleet, mut calls) = (Fleet::established(12, adaptive()), 0);
    fleet.class = Some("429");
    let mut throttle = |fleet: &mut Fleet, ms| {
        fleet.run(ms, |_| {
            calls += 1;
            calls % 5 < 3
        })
    };
    throttle(&mut fleet, 4000);
    assert!(share(&fleet) < 1.0);
    while share(&fleet) < 1.0 {
        fleet.pass(100);
        fleet.report(
            1,
            None,
            Summary {
                ignored: 1,
                rejected: 4,
                ..Summary::default()
            },
        );
    }
    fleet.controller = Controller::default();
    fleet.controller.skip(&fleet.machine);
    let limits = |fleet: &Fleet| {
        fleet
            .reasons
            .iter()
            .filter(|reason| reason.rule == Rule::Throttled)
            .count()
    };
    throttle(&mut fleet, 115_000);
    assert_eq!(limits(&fleet), 1);
    throttle(&mut fleet, 10_000);
    assert_eq!(limits(&fleet), 2);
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
        [
            Rule::NothingSucceeds,
            Rule::Recovery,
            Rule::Unused,
            Rule::IncidentOver
        ]
    );
}

#[test]
fn a_large_fleet_is_evaluated_only_if_a_report_can_change_anything() {
    let mut fleet = Fleet::established(600, adaptive());
    let mut evaluations = |clients: std::ops::Range<u128>, outcome| {
        fleet.evaluations = 0;
        clients.for_each(|client| fleet.report_delayed(client, outcome));
        fleet.pass(60);
        (
            fleet.evaluations,
            fleet.status().limit.map(|limit| limit.share < 0.1),
        )
    };
    assert_eq!(evaluations(1..600, Outcome::Success), (0, None));
    assert_eq!(evaluations(1..11, Outcome::Failure).1, Some(true));
    let (in_stop, _) = evaluations(100..200, Outcome::Failure);
    assert!((1..5).contains(&in_stop), "{in_stop}");
    evaluations(300..301, Outcome::Success);
    assert_eq!(fleet.reasons.last().unwrap().rule, Rule::Recovery);
}

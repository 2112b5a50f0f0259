//! An adaptive circuit in front of a rate limit.

use std::time::Duration;

use brama_core::event::incident::Ending;
use brama_core::policy::Policy;
use brama_core::report::meaning::Facts;
use brama_core::status::shedding::{Rejection, SheddingCause};

use crate::fleet::Fleet;
use crate::incident_detection::ends;

fn adaptive() -> Policy {
    Policy::new().adaptive(true)
}

/// Gives the next failures this status, and this time to retry.
pub(crate) fn answer(fleet: &mut Fleet, status: &'static str, seconds: u64) {
    fleet.class = Some(status);
    fleet.facts = Some(Facts {
        status: status.parse().unwrap(),
        retry_after_ms: Some(1000 * seconds),
        ..Facts::default()
    });
}

fn rejection(fleet: &Fleet) -> Option<Rejection> {
    fleet.machine.health(&fleet.name).unwrap().rejection(fleet.now)
}

fn cause(fleet: &Fleet) -> SheddingCause {
    fleet.status().shedding.unwrap().cause
}

#[test]
fn five_refusals_open_the_circuit_of_a_single_client_only_for_a_long_stated_time() {
    let with_expiry = || adaptive().expiry(Duration::from_secs(20));
    for (policy, status, seconds, periods) in [
        (adaptive(), "429", 1, &[][..]),
        (adaptive(), "429", 3, &[]),
        (adaptive(), "429", 9, &[9000]),
        (adaptive(), "429", 3600, &[60_000]),
        (with_expiry(), "429", 9, &[9000]),
        (with_expiry(), "429", 45, &[20_000]),
        (adaptive().max_attempts(5), "429", 1, &[60_000]),
        (adaptive(), "503", 1, &[1000]),
    ] {
        let mut fleet = Fleet::new(1, policy);
        answer(&mut fleet, status, seconds);
        fleet.fail([1; 5]);
        assert_eq!(fleet.periods(), periods, "{status} for {seconds} s");
    }
}

#[test]
fn a_single_client_that_is_always_throttled_is_stopped() {
    for mut fleet in [Fleet::new(1, adaptive()), Fleet::established(1, adaptive())] {
        answer(&mut fleet, "429", 1);
        fleet.run(8000, |_| false);
        assert!(rejection(&fleet).unwrap().is_down);
        assert_eq!(cause(&fleet), SheddingCause::Throttling);
    }
}

#[test]
fn a_throttled_fleet_is_advised_to_return_after_the_stated_time() {
    let mut fleet = Fleet::established(6, adaptive());
    for left in (30..=45).rev() {
        answer(&mut fleet, "429", left);
        fleet.run(1000, |_| false);
    }
    answer(&mut fleet, "429", 3600);
    fleet.fail([1]);
    let rejected = rejection(&fleet).unwrap();
    assert!(
        rejected.is_down && (29_000..=32_000).contains(&rejected.retry_after_ms),
        "{rejected:?}"
    );
    assert_eq!(cause(&fleet), SheddingCause::Throttling);
    // The stated time was wrong.
    fleet.call(1, true);
    assert_eq!(rejection(&fleet), None);
}

#[test]
fn a_503_with_a_time_to_retry_is_an_outage_also_after_throttling() {
    for first in ["503", "429"] {
        let mut fleet = Fleet::established(6, adaptive());
        for status in [first, "503"] {
            answer(&mut fleet, status, 40);
            fleet.run(6000, |_| false);
        }
        assert_eq!(cause(&fleet), SheddingCause::Outage);
        assert!(rejection(&fleet).unwrap().retry_after_ms <= 5000);
    }
}

#[test]
fn a_job_that_ends_on_a_few_refusals_is_not_stopped_after_it_has_left() {
    for (status, seconds, is_down) in [
        ("429", 0, false),
        ("429", 2, false),
        ("429", 60, false),
        ("503", 2, true),
    ] {
        let mut fleet = Fleet::established(3, adaptive());
        fleet.run(25_000, |_| true);
        answer(&mut fleet, status, seconds);
        fleet.run(1500, |_| false);
        fleet.pass(200_000);
        let was_stopped = fleet
            .reasons
            .iter()
            .any(|reason| reason.rule.name() == "nothing_succeeds");
        let lasts = fleet.status().incident.is_some();
        assert_eq!(
            (was_stopped, lasts),
            (is_down, is_down),
            "{status} for {seconds} s"
        );
    }
}

#[test]
fn throttling_ends_by_silence_after_its_stated_time() {
    for mut fleet in [Fleet::established(3, adaptive()), Fleet::new(1, adaptive())] {
        answer(&mut fleet, "429", 120);
        fleet.run(10_000, |_| false);
        fleet.pass(125_000);
        assert_eq!(ends(&fleet), [None]);
        fleet.pass(30_000);
        assert_eq!(ends(&fleet), [Some(Some(Ending::Silence))]);
        assert!(fleet.call(1, true) && fleet.call(2, true));
    }
}

#[test]
fn lasting_refusals_keep_one_incident_also_of_rare_callers() {
    let mut fleet = Fleet::established(3, adaptive());
    answer(&mut fleet, "429", 2);
    fleet.run(10_000, |_| false);
    for seconds in [1, 10, 25, 40, 60, 60, 90, 90] {
        fleet.pass(1000 * seconds);
        fleet.run(250, |_| false);
    }
    assert_eq!(ends(&fleet), [None]);
}

#[test]
fn an_outage_after_throttling_stays_down() {
    let mut fleet = Fleet::established(3, adaptive());
    for status in ["429", "503"] {
        answer(&mut fleet, status, 2);
        fleet.run(10_000, |_| false);
    }
    fleet.pass(3_600_000);
    assert_eq!(ends(&fleet), [None]);
}

#[test]
fn replayed_refusals_from_before_a_reset_begin_no_incident() {
    let mut fleet = Fleet::established(4, adaptive());
    answer(&mut fleet, "429", 1);
    let mut calls = 0;
    fleet.run(10_000, |_| {
        calls += 1;
        calls % 3 == 0
    });
    fleet.run(10_000, |_| false);
    assert!(rejection(&fleet).unwrap().is_down);
    fleet.apply(brama_core::Command::Reset {
        name: fleet.name.clone(),
        reason: None,
        caller: Default::default(),
    });
    fleet.pass(15_000);
    let incidents = fleet.incidents();
    // A node that starts feeds its whole log to a new controller.
    fleet.controller = Default::default();
    fleet.stall(1000);
    fleet.pass(60_000);
    assert_eq!((fleet.incidents(), fleet.status().shedding), (incidents, None));
}

#[test]
fn after_a_silence_only_a_failure_resumes_the_stop() {
    for (clients, status, stops) in [
        (1, "404", false),
        (4, "404", false),
        (1, "503", true),
        (4, "503", true),
    ] {
        let mut fleet = Fleet::established(clients, adaptive());
        fleet.run(12_000, |_| false);
        fleet.pass(45_000);
        let (rejected, openings) = (rejection(&fleet).is_some(), fleet.periods().len());
        assert!(!rejected);
        answer(&mut fleet, status, 0);
        fleet.facts.as_mut().unwrap().retry_after_ms = None;
        fleet.run(2000, |_| false);
        let has_stopped = rejection(&fleet).is_some() || fleet.periods().len() > openings;
        assert_eq!(has_stopped, stops, "{clients} clients, {status}");
    }
}

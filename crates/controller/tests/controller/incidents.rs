//! The incident of a lasting suspension, and the figures of a limit.

use brama_core::FeatureLevel;
use brama_core::event::incident::{SuspendedFleet, Trigger};
use brama_core::policy::Policy;
use brama_core::report::Outcome;

use crate::fleet::Fleet;

fn policies() -> [Policy; 2] {
    [Policy::new(), Policy::new().adaptive(true)]
}

/// The clients up to `sick` get suspended one after the other.
fn with_sick(sick: u128, clients: u128, policy: Policy) -> Fleet {
    with_sick_at(FeatureLevel::NEWEST, sick, clients, policy)
}

fn with_sick_at(level: FeatureLevel, sick: u128, clients: u128, policy: Policy) -> Fleet {
    let mut fleet = Fleet::at_level(level, clients, policy);
    fleet.run(6000, |_| true);
    for last in 1..=sick {
        fleet.run(2000, |client| client > last);
    }
    fleet
}

fn incidents(fleet: &Fleet) -> Vec<Trigger> {
    fleet
        .incidents()
        .into_iter()
        .map(|incident| incident.trigger)
        .collect()
}

#[test]
fn most_clients_that_stay_suspended_have_one_incident_until_they_recover() {
    let levels = [FeatureLevel::ELEVENTH, FeatureLevel::NEWEST];
    for (level, policy) in levels
        .into_iter()
        .flat_map(|level| policies().map(|policy| (level, policy)))
    {
        let mut fleet = with_sick_at(level, 3, 4, policy);
        fleet.run(55_000, |client| client > 3);
        assert_eq!(incidents(&fleet), []);
        fleet.run(10_000, |client| client > 3);
        let incident = fleet.status().incident.unwrap();
        let expected = SuspendedFleet {
            suspended: 3,
            calling: 4,
        };
        assert_eq!(incident.trigger, Trigger::Suspension(expected));
        fleet.restart();
        fleet.run(120_000, |client| client > 3);
        assert_eq!(fleet.status().incident.unwrap().id, incident.id);
        fleet.run(68_000, |_| true);
        assert_eq!((fleet.status().incident, incidents(&fleet).len()), (None, 1));
    }
}

#[test]
fn one_client_or_half_of_them_page_nobody_even_after_a_restart() {
    for (policy, (sick, clients)) in policies()
        .into_iter()
        .cycle()
        .zip([(1, 2), (1, 2), (2, 4), (2, 4)])
    {
        let mut fleet = with_sick(sick, clients, policy);
        fleet.run(70_000, |client| client > sick);
        fleet.restart();
        fleet.run(40_000, |client| client > sick);
        assert_eq!(
            (fleet.suspended().len() as u128, incidents(&fleet)),
            (sick, vec![])
        );
    }
}

#[test]
fn at_level_11_silent_clients_do_not_count() {
    for (stay_ms, count) in [(45_000, 0), (65_000, 1)] {
        let mut fleet = with_sick_at(FeatureLevel::ELEVENTH, 3, 4, Policy::new());
        fleet.run(stay_ms, |client| client > 3);
        fleet.clients = 4..5;
        fleet.run(33_000, |_| true);
        assert_eq!((fleet.status().incident, incidents(&fleet).len()), (None, count));
    }
}

#[test]
fn an_incident_has_the_successes_before_and_under_its_limit() {
    let mut fleet = Fleet::new(4, Policy::new().adaptive(true));
    fleet.class = Some("429");
    for call in 0..600 {
        let is_limited = fleet.status().shedding.is_some();
        fleet.pass(if is_limited { 20 } else { 25 });
        fleet.report_timed(
            1 + call % 4,
            Outcome::Success,
            if is_limited { 30_000 } else { 20_000 },
        );
        if call >= 400 && (!is_limited || call % 10 == 0) {
            fleet.call(1 + call % 4, false);
        }
    }
    let effect = fleet.status().incident.unwrap().limit_effect.unwrap();
    for (goodput, gap_ms, latency_us) in [(effect.before.unwrap(), 25, 20_000), (effect.under, 20, 30_000)] {
        assert!(
            goodput.successes.abs_diff(goodput.measured_ms / gap_ms) <= 1,
            "{effect:?}"
        );
        assert_eq!(goodput.latency_us, Some(latency_us));
    }
}

#[test]
fn the_stop_for_an_outage_has_no_such_figures() {
    let mut fleet = Fleet::established(12, Policy::new().adaptive(true));
    fleet.run(15_000, |_| false);
    assert_eq!(fleet.status().incident.unwrap().limit_effect, None);
}

#[test]
fn a_restarted_controller_still_notices_that_only_suspended_clients_are_left() {
    let mut fleet = with_sick(1, 2, Policy::new().adaptive(true));
    fleet.restart();
    fleet.clients = 1..2;
    fleet.run(30_000, |_| false);
    assert!(fleet.status().incident.is_some());
}

//! An adaptive circuit with one client.

use std::time::Duration;

use brama_core::circuit::StateName;
use brama_core::policy::{ClassRule, Policy};
use brama_core::status::shedding::SheddingCause;

use crate::fleet::Fleet;

fn adaptive() -> Policy {
    Policy::new().adaptive(true)
}

/// The client makes `calls` calls, each after `gap_ms`. Returns the number of admitted ones.
fn call(fleet: &mut Fleet, calls: usize, gap_ms: u64, succeeds: bool) -> usize {
    let admitted = (0..calls).filter(|_| {
        fleet.pass(gap_ms);
        fleet.call(1, succeeds)
    });
    admitted.count()
}

#[test]
fn a_client_with_ten_successes_and_a_call_a_second_is_a_fleet_of_one() {
    for gap_ms in [125, 1020] {
        let mut fleet = Fleet::new(1, adaptive());
        call(&mut fleet, 10, gap_ms, true);
        assert_eq!(call(&mut fleet, 6, gap_ms, false), 6);
        assert_eq!(fleet.incidents(), []);
        call(&mut fleet, 30, gap_ms, false);
        assert_eq!(fleet.status().shedding.unwrap().cause, SheddingCause::Outage);
        assert_eq!((fleet.periods(), fleet.incidents().len()), (vec![], 1));
    }
}

#[test]
fn a_new_or_quiet_client_opens_for_short_periods_that_grow_within_one_incident() {
    for (successes, gap_ms) in [(0, 10), (9, 100), (20, 2000), (20, 35_000)] {
        let mut fleet = Fleet::new(1, adaptive());
        call(&mut fleet, successes, gap_ms, true);
        call(&mut fleet, 4, gap_ms, false);
        assert_eq!(fleet.status().state, StateName::Closed);
        call(&mut fleet, 1, gap_ms, false);
        assert_eq!(fleet.status().state, StateName::Open, "{successes}, {gap_ms}");
        call(&mut fleet, 3, gap_ms.max(2000), false);
        assert_eq!(fleet.periods(), [1000, 1250, 1562, 1952]);
        assert_eq!(fleet.incidents().len(), 1);
        assert_eq!(call(&mut fleet, 3, 2000, true), 3);
        assert_eq!(fleet.status().incident, None);
    }
}

#[test]
fn a_dependency_that_stays_dead_gets_one_call_a_minute_in_the_end() {
    let mut fleet = Fleet::new(1, adaptive());
    call(&mut fleet, 600, 1000, false);
    assert_eq!(fleet.periods().last(), Some(&60_000));
    assert_eq!(fleet.incidents().len(), 1);
}

#[test]
fn a_stated_rule_or_expiry_holds_for_a_client_with_few_calls() {
    for (policy, period_ms) in [
        (adaptive().expiry(Duration::from_secs(60)), 60_000),
        (adaptive().expiry(Duration::from_secs(7)), 7000),
        (adaptive().max_attempts(5), 60_000),
        (adaptive().class("503", ClassRule::MaxAttempts(5)), 60_000),
        (Policy::new(), 60_000),
    ] {
        for successes in [0, 40] {
            let mut fleet = Fleet::new(1, policy.clone());
            fleet.class = Some("503");
            call(&mut fleet, successes, 200, true);
            call(&mut fleet, 5, 200, false);
            assert_eq!(fleet.periods(), [period_ms], "{policy:?}, {successes}");
        }
    }
}

#[test]
fn a_suspended_client_that_returns_first_opens_nothing_for_the_others() {
    let mut fleet = Fleet::established(3, adaptive());
    fleet.run(8000, |client| client != 1);
    assert_eq!(fleet.suspended(), [1]);
    fleet.pass(50_000);
    fleet.fail([1]);
    assert!(fleet.call(2, true));
    assert_eq!(fleet.incidents(), []);
}

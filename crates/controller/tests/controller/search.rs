//! When an adaptive circuit stops, and how it searches for the recovery.

use std::collections::BTreeSet;

use brama_controller::Rule;
use brama_core::Summary;
use brama_core::policy::Policy;
use brama_core::report::Outcome;

use crate::fleet::Fleet;

/// All calls have failed with this class for two seconds.
fn stopped(clients: u128, class: &'static str) -> Fleet {
    let mut fleet = Fleet::established(clients, Policy::new().adaptive(true));
    fleet.class = Some(class);
    fleet.run(2000, |_| false);
    assert!(is_stopped(&fleet));
    fleet
}

fn is_stopped(fleet: &Fleet) -> bool {
    let rejection = fleet.machine.health(&fleet.name).unwrap().rejection(fleet.now);
    rejection.is_some_and(|rejection| rejection.is_down)
}

fn exempt(fleet: &Fleet) -> Vec<u128> {
    fleet
        .machine
        .health(&fleet.name)
        .unwrap()
        .exempt_clients()
        .collect()
}

fn share(fleet: &Fleet) -> f64 {
    fleet.status().limit.unwrap().share
}

/// A quarter of a second, in which each client rejects calls and these have an ignored one.
fn reject(fleet: &mut Fleet, ignoring: &[u128]) {
    fleet.pass(250);
    report_rejections(fleet, ignoring);
}

fn report_rejections(fleet: &mut Fleet, ignoring: &[u128]) {
    for client in fleet.clients.clone() {
        let ignored = ignoring.contains(&client).into();
        fleet.report(
            client,
            None,
            Summary {
                rejected: 3,
                ignored,
                ..Summary::default()
            },
        );
    }
}

/// The first pauses of the probe traffic of a stopped fleet, in milliseconds.
fn pauses(mut fleet: Fleet, count: usize) -> Vec<u64> {
    let pause_ms = |_| {
        let failed_at = fleet.now;
        fleet.fail(fleet.clients.clone());
        for step in 1.. {
            if share(&fleet) >= 1e-4 {
                break;
            }
            fleet.pass(50);
            if step % 5 == 0 {
                report_rejections(&mut fleet, &[]);
            }
        }
        failed_at.ms_until(fleet.now)
    };
    (0..count).map(pause_ms).collect()
}

#[test]
fn the_pauses_of_the_probe_traffic_grow_to_two_seconds_but_later_in_a_large_and_busy_fleet() {
    for (clients, later) in [(3, 1500..2000), (12, 500..1000)] {
        let pauses = pauses(stopped(clients, "503"), 200);
        assert!(pauses.is_sorted() && pauses[0] < 500, "{pauses:?}");
        assert!(
            later.contains(&pauses[39]) && (1500..2000).contains(&pauses[199]),
            "{pauses:?}"
        );
    }
}

#[test]
fn the_search_slows_down_later_if_most_calls_usually_fail() {
    let (mut fleet, mut calls) = (
        Fleet::new(3, Policy::new().adaptive(true).max_attempts(u32::MAX)),
        0,
    );
    fleet.run(60_000, |_| {
        calls += 1;
        calls % 5 == 0
    });
    for _ in 0..100 {
        if !is_stopped(&fleet) {
            fleet.run(250, |_| false);
        }
    }
    let [doubtful, certain] = [fleet, stopped(3, "503")].map(|mut fleet| {
        fleet.run(6000, |_| false);
        pauses(fleet, 1)[0]
    });
    assert!(2 * doubtful < certain, "{doubtful}, {certain}");
}

#[test]
fn cancelled_calls_lift_no_stop_but_let_one_client_make_whole_requests() {
    let (mut fleet, mut rotated) = (stopped(12, "timeout"), BTreeSet::new());
    (0..8).for_each(|_| reject(&mut fleet, &[1]));
    for _ in 0..240 {
        let exempt = exempt(&fleet);
        assert!(
            is_stopped(&fleet) && share(&fleet) < 1e-4 && exempt.len() <= 1,
            "{exempt:?}"
        );
        rotated.extend(exempt.clone());
        reject(&mut fleet, &exempt);
    }
    assert!(
        rotated.len() == 12 && fleet.status().limit.unwrap().running > 1000.0,
        "{rotated:?}"
    );
    fleet.call(1, true);
    assert_eq!(fleet.status().limit, None);
}

#[test]
fn a_success_before_a_failure_ends_a_stop() {
    for ignoring in [&[1][..], &[]] {
        let mut fleet = stopped(12, "timeout");
        (0..8).for_each(|_| reject(&mut fleet, ignoring));
        fleet.report(1, None, Summary::of(Outcome::Failure));
        assert!(is_stopped(&fleet));
        let calls = Summary {
            successes: 1,
            failures: 1,
            trailing_failures: 1,
            longest_failures: 1,
            leading_successes: 1,
            ..Summary::default()
        };
        fleet.report(1, None, calls);
        assert!(!is_stopped(&fleet));
    }
}

#[test]
fn the_usual_ignored_calls_change_nothing() {
    let mut fleet = Fleet::established(12, Policy::new().adaptive(true));
    for outcome in [Outcome::Success, Outcome::Failure] {
        for call in 0..1200 {
            fleet.pass(25);
            fleet.report_timed(
                1 + call % 12,
                if call % 5 < 2 { Outcome::Ignored } else { outcome },
                20_000,
            );
        }
    }
    assert_eq!((is_stopped(&fleet), fleet.status().generation), (true, 2));
    assert!(fleet.status().limit.unwrap().running < 5.0);
}

#[test]
fn after_a_silence_the_next_call_passes_but_not_in_a_whole_large_fleet() {
    for class in ["503", "timeout"] {
        let [mut small, mut large] = [3, 200].map(|clients| stopped(clients, class));
        (0..3).for_each(|_| reject(&mut large, &[]));
        for ms in [2000, 18_000] {
            small.pass(ms);
            large.pass(ms);
            let limit = small.status().limit.unwrap();
            assert_eq!(
                (limit.share, limit.running, limit.rate),
                (1.0, 1.0, 0.0),
                "{class}"
            );
            assert!(
                share(&large) < 0.1 && exempt(&large).len() == 8,
                "{class}: {}",
                share(&large)
            );
        }
        // A client that was rejected is among the exempt ones at its next try.
        large.report(
            150,
            None,
            Summary {
                rejected: 1,
                ..Summary::default()
            },
        );
        assert!(exempt(&large).contains(&150));
        let chosen = exempt(&large);
        (0..8).for_each(|_| reject(&mut large, &[]));
        assert_eq!(exempt(&large), chosen);
        large.fail([150]);
        small.fail([1]);
        assert!(share(&small) < 1.0 && exempt(&large).is_empty(), "{class}");
    }
}

#[test]
fn the_answer_to_a_wrong_request_ends_a_stop() {
    let mut fleet = stopped(4, "503");
    fleet.class = Some("404");
    fleet.run(15_000, |_| false);
    assert!(!fleet.status().shedding.unwrap().rejects_calls());
    fleet.class = Some("503");
    fleet.fail([1]);
    assert!(!is_stopped(&fleet));
}

#[test]
fn the_usual_failures_of_a_fleet_that_has_left_are_no_outage() {
    let (mut fleet, mut calls) = (
        Fleet::new(4, Policy::new().adaptive(true).max_attempts(u32::MAX)),
        0,
    );
    fleet.run(120_000, |_| {
        calls += 1;
        calls % 9 == 0
    });
    fleet.call(1, true);
    fleet.run(750, |_| false);
    fleet.pass(60_000);
    assert_eq!((fleet.status().generation, fleet.status().incident), (1, None));
}

#[test]
fn a_stop_that_silence_has_ended_resumes_only_with_a_new_failure() {
    let mut fleet = stopped(6, "503");
    fleet.run(3000, |_| false);
    fleet.pass(40_000);
    for _ in 0..70 {
        fleet.report(1, None, Summary::of(Outcome::Ignored));
        fleet.pass(1000);
    }
    assert_eq!(fleet.status().limit, None);
    fleet.fail([1]);
    assert!(fleet.status().limit.is_some(), "{:?}", fleet.reasons);
}

#[test]
fn a_suspended_client_that_is_left_alone_pages_before_its_run_is_long() {
    let mut fleet = Fleet::established(2, Policy::new().adaptive(true));
    fleet.run(3000, |client| client != 1);
    assert_eq!(fleet.suspended(), [1]);
    for _ in 0..7 {
        fleet.pass(5000);
        fleet.call(1, false);
    }
    assert!(is_stopped(&fleet), "{:?}", fleet.reasons);
}

/// No client has had a success, so none has stated how long one takes. The calls are slow from the
/// first one on, while the demand is not known yet.
#[test]
fn slow_calls_of_the_plain_api_limit_a_fleet_without_a_latency() {
    let is_limited = |slow| {
        let limit = std::time::Duration::from_millis(500);
        let mut fleet = Fleet::new(6, Policy::new().adaptive(true).slow_call_duration(limit));
        for call in 0..300 {
            fleet.pass(10);
            let success = Summary::of(Outcome::Success);
            fleet.report_without_session(Summary { slow, ..success });
            if call % 10 == 0 {
                fleet.report_timed(1 + call / 10 % 6, Outcome::Failure, 0);
            }
        }
        fleet.reasons.iter().any(|reason| reason.rule == Rule::SlowCalls)
    };
    assert_eq!([0, 1].map(is_limited), [false, true]);
}

#[test]
fn a_few_quick_errors_under_a_limit_do_not_stop_clients_without_times() {
    let mut fleet = Fleet::new(6, Policy::new().adaptive(true));
    fleet.class = Some("429");
    for call in 0..1500 {
        fleet.pass(10);
        fleet.call(1 + call % 6, true);
        let gap = if fleet.status().shedding.is_none() { 5 } else { 23 };
        if call >= 1000 && call % gap == 0 {
            fleet.call(1 + call % 6, false);
        }
    }
    assert!(fleet.status().shedding.is_some() && !is_stopped(&fleet));
    fleet.class = Some("503");
    for call in 0..18 {
        fleet.pass(100);
        fleet.call(1 + call % 6, false);
    }
    assert!(!is_stopped(&fleet), "{:?}", fleet.reasons);
}

#[test]
fn failures_of_the_plain_api_stop_a_fleet_whose_clients_show_nothing() {
    let mut fleet = Fleet::established(3, Policy::new().adaptive(true));
    for _ in 0..120 {
        reject(&mut fleet, &[1, 2, 3]);
        fleet.fail_without_session();
    }
    assert!(is_stopped(&fleet), "{:?}", fleet.reasons);
}

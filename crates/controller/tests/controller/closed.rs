//! Rules 1 to 4: who is suspended, and whether the circuit opens.

use brama_core::Name;
use brama_core::controller::decision::Action;
use brama_core::policy::{Expiry, Policy, Window};

use crate::fleet::Fleet;

fn rate_of_ten_calls(threshold: f64) -> Policy {
    Policy {
        window: Some(Window::Calls(10)),
        ..Policy::new()
            .max_attempts(u32::MAX)
            .failure_rate_threshold(threshold)
    }
}

#[test]
fn a_healthy_circuit_causes_no_command() {
    let (mut fleet, mut calls) = (Fleet::new(4, Policy::new()), 0);
    fleet.run(130_000, |_| {
        calls += 1;
        calls % 21 != 0
    });
    assert_eq!(fleet.actions, []);
}

#[test]
fn a_sick_client_is_suspended_until_it_succeeds() {
    let mut fleet = Fleet::established(3, Policy::new());
    fleet.run(70_000, |client| client != 1);
    let pauses: Vec<_> = fleet
        .actions
        .iter()
        .map(|action| match action {
            Action::Suspend {
                client: 1, pause_ms, ..
            } => *pause_ms,
            other => panic!("{other:?}"),
        })
        .collect();
    // The seventh ends after a minute, when a breaker of its own would probe.
    assert_eq!(pauses, [500, 1000, 2000, 4000, 8000, 16_000, 28_500, 60_000]);
    fleet.run(60_000, |_| true);
    assert_eq!((fleet.suspended(), fleet.periods()), (vec![], vec![]));
}

#[test]
fn a_client_with_one_success_is_rejected_for_the_whole_expiry() {
    let mut fleet = Fleet::new(2, Policy::new());
    fleet.call(2, true);
    fleet.fail([1; 5]);
    assert!(!fleet.call(2, true));
    fleet.pass(59_999);
    assert!(!fleet.call(2, true));
    fleet.pass(1);
    assert!(fleet.call(2, true));
}

#[test]
fn a_run_of_clients_that_never_succeeded_is_dismissed() {
    let mut fleet = Fleet::established(2, Policy::new());
    fleet.fail(10..20);
    fleet.pass(1000);
    assert_eq!(fleet.periods(), []);
}

#[test]
fn a_run_opens_at_once_if_no_client_is_healthy() {
    let mut fleet = Fleet::established(2, Policy::new());
    fleet.fail([1, 2, 1, 2, 1]);
    assert_eq!(fleet.periods(), [1000]);
}

#[test]
fn a_stray_failure_with_a_shared_event_is_one_observation() {
    let mut fleet = Fleet::established(3, Policy::new());
    let before = fleet.machine.observations().end();
    fleet.fail_unsampled(1);
    assert_eq!(fleet.machine.observations().end(), before + 1);
}

/// A crowded node asks for a regular report only every 20 s.
#[test]
fn the_clients_of_a_circuit_without_sampling_are_not_gone_because_they_are_silent() {
    for (silence_ms, suspended, periods) in [(19_000, vec![1], vec![]), (26_000, vec![], vec![1000])] {
        let mut fleet = Fleet::established(3, Policy::new());
        fleet.pass(silence_ms);
        fleet.fail_unsampled(1);
        for _ in 0..5 {
            fleet.call(1, false);
        }
        assert_eq!((fleet.suspended(), fleet.periods()), (suspended, periods));
    }
}

#[test]
fn five_failing_clients_shorten_the_wait() {
    for (failing, wait_ms) in [([1, 2, 3, 4, 5], 50), ([1, 2, 3, 4, 4], 400)] {
        let mut fleet = Fleet::established(8, Policy::new());
        fleet.fail(failing);
        fleet.pass(wait_ms - 1);
        assert_eq!(fleet.periods(), []);
        fleet.pass(1);
        assert_eq!(fleet.periods(), [1000]);
    }
}

#[test]
fn a_rate_of_one_client_suspends_it_and_a_rate_of_all_opens() {
    let mut fleet = Fleet::established(4, rate_of_ten_calls(0.3));
    fleet.run(10_000, |client| client != 1);
    assert_eq!((fleet.suspended(), fleet.periods()), (vec![1], vec![]));
    fleet.run(1000, |_| false);
    assert_eq!(fleet.periods(), [1000]);
}

#[test]
fn only_a_window_per_client_grows_with_the_fleet() {
    for is_per_client in [false, true] {
        let mut fleet = Fleet::established(8, rate_of_ten_calls(0.5).window_per_client(is_per_client));
        fleet.run(500, |_| false);
        assert_eq!(fleet.periods().is_empty(), is_per_client);
        fleet.run(1500, |_| false);
        assert_ne!(fleet.periods(), []);
    }
}

#[test]
fn a_window_per_client_finds_a_sick_client_below_the_rate_of_the_fleet() {
    let mut fleet = Fleet::established(8, rate_of_ten_calls(0.5).window_per_client(true));
    fleet.run(3000, |client| client != 1);
    assert_eq!((fleet.suspended(), fleet.periods()), (vec![1], vec![]));
}

#[test]
fn the_circuit_opens_when_only_suspended_clients_are_left() {
    let mut fleet = Fleet::established(3, Policy::new());
    fleet.run(2000, |client| client > 1);
    fleet.run(2000, |client| client > 2);
    assert_eq!((fleet.suspended(), fleet.periods()), (vec![1, 2], vec![]));
    fleet.clients = 1..3;
    fleet.run(5000, |_| false);
    assert_ne!(fleet.periods(), []);
}

/// [`Fleet`] panics in a busy loop.
#[test]
fn the_leader_comes_to_rest_after_any_outcomes() {
    let policies = [
        Policy::new(),
        Policy::new().expiry(Expiry::Ms(1)),
        Policy::new().expiry(Expiry::Ms(700)).min_reporters(2),
        Policy::new().failure_count_threshold(9),
        rate_of_ten_calls(0.5).max_attempts(3).window_per_client(true),
    ];
    let mut state = 1_u64;
    let mut draw = |below: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) % below
    };
    for policy in policies {
        let mut fleet = Fleet::established(5, policy);
        for _ in 0..100 {
            let sick = u128::from(draw(6));
            fleet.clients = 1..2 + u128::from(draw(6));
            fleet.run(draw(5000), |client| (client > sick) != (draw(10) == 0));
        }
        assert_ne!(fleet.actions, []);
    }
}

#[test]
fn an_idle_client_beside_a_suspended_one_loses_no_expiry() {
    let mut fleet = Fleet::established(2, Policy::new().expiry(std::time::Duration::from_secs(60)));
    fleet.run(2000, |client| client > 1);
    fleet.clients = 1..2;
    fleet.run(15_000, |_| false);
    assert_eq!((fleet.suspended(), fleet.periods()), (vec![1], vec![]));
    fleet.run(20_000, |_| false);
    assert_eq!(fleet.periods(), [60_000]);
}

#[test]
fn a_service_is_named_only_while_all_its_clients_fail() {
    let failing_services = |last_failing: u128| {
        let mut fleet = Fleet::new(6, Policy::new());
        fleet.service_of = |client| if client <= 3 { "chat" } else { "embeddings" };
        fleet.run(6000, |_| true);
        fleet.run(6000, |client| client > last_failing);
        assert_eq!(fleet.suspended(), Vec::from_iter(1..=last_failing));
        let named = fleet.status().failing_services;
        let own = fleet.machine.suspension(&fleet.name, &[1], fleet.now).unwrap();
        assert_eq!(own.failing_service.as_slice(), named);
        fleet.run(20_000, |_| true);
        assert_eq!(fleet.status().failing_services, [] as [Name; 0]);
        named
    };
    assert_eq!(failing_services(3), [Name::from("chat")]);
    assert_eq!(failing_services(2), [] as [Name; 0]);
}

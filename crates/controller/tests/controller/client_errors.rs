//! Answers with a 4xx, returned or raised: they page, stop nobody, and blame no replica.

use brama_core::FeatureLevel;
use brama_core::event::incident::Ending;
use brama_core::policy::{ClassRule, Policy};

use brama_core::report::meaning::Facts;

use crate::fleet::Fleet;

fn adaptive() -> Policy {
    Policy::new().adaptive(true)
}

/// All calls have succeeded for ten seconds, and the key is revoked now.
fn revoked(mut fleet: Fleet) -> Fleet {
    fleet.run(10_000, |_| true);
    fleet.status_of = |_| Some(401);
    fleet
}

/// How each incident has ended. `None`: it lasts.
fn ends(fleet: &Fleet) -> Vec<Option<Option<Ending>>> {
    let incidents = fleet.incidents().into_iter();
    incidents
        .map(|each| each.ended_at.map(|_| each.ended_as))
        .collect()
}

#[test]
fn a_revoked_key_pages_with_its_status_until_a_real_success() {
    for clients in [1, 4] {
        let mut fleet = revoked(Fleet::new(clients, adaptive()));
        fleet.run(58_000, |_| true);
        assert_eq!(ends(&fleet), []);
        fleet.run(5000, |_| true);
        let incident = fleet.status().incident.unwrap();
        assert_eq!(incident.trigger.name(), "wrong_requests");
        assert_eq!(incident.reason.as_deref(), Some("HTTP status 401"));
        fleet.run(60_000, |_| true);
        assert_eq!(ends(&fleet), [None]);
        fleet.status_of = |_| None;
        fleet.run(1000, |_| true);
        assert_eq!(ends(&fleet), [Some(None)]);
        let status = fleet.status();
        assert_eq!((status.totals.rejected, status.totals.failures), (0, 0));
        assert_eq!(
            Vec::from_iter(status.client_errors.iter()),
            [(401, 123 * 4 * clients as u64)]
        );
    }
}

#[test]
fn a_restart_neither_delays_nor_ends_their_incident() {
    let mut fleet = revoked(Fleet::new(4, adaptive()));
    fleet.run(40_000, |_| true);
    fleet.restart_from_snapshot();
    fleet.run(35_000, |_| true);
    assert_eq!(ends(&fleet), [None]);
    fleet.restart_from_snapshot();
    fleet.run(10_000, |_| true);
    assert_eq!(ends(&fleet), [None]);
    fleet.pass(31_000);
    assert_eq!(ends(&fleet), [Some(Some(Ending::Silence))]);
}

#[test]
fn usual_and_ignored_statuses_page_nobody() {
    let mut always = Fleet::new(4, adaptive());
    always.status_of = |_| Some(404);
    let mut among_good_calls = revoked(Fleet::new(4, adaptive()));
    among_good_calls.status_of = |client| (client > 1).then_some(401);
    let mut routine = revoked(Fleet::new(4, adaptive()));
    routine.status_of = |_| Some(409);
    let ignoring = |class| revoked(Fleet::new(4, adaptive().class(class, ClassRule::Ignored)));
    let below_its_level = revoked(Fleet::at_level(FeatureLevel::THIRTEENTH, 4, adaptive()));
    let fleets = [
        always,
        among_good_calls,
        routine,
        ignoring("401"),
        ignoring("4xx"),
        below_its_level,
    ];
    for (number, mut fleet) in fleets.into_iter().enumerate() {
        fleet.run(150_000, |_| true);
        assert_eq!(
            (ends(&fleet), fleet.status().totals.rejected),
            (vec![], 0),
            "{number}"
        );
        assert_eq!(fleet.status().client_errors.is_empty(), number == 5, "{number}");
    }
}

#[test]
fn they_end_a_stop_but_not_its_incident() {
    let mut fleet = revoked(Fleet::new(6, adaptive()));
    fleet.class = Some("503");
    fleet.run(20_000, |_| false);
    fleet.run(90_000, |_| true);
    let rejected = fleet.status().totals.rejected;
    fleet.run(10_000, |_| true);
    assert_eq!(
        (ends(&fleet), fleet.status().totals.rejected),
        (vec![None], rejected)
    );
    fleet.status_of = |_| None;
    fleet.run(10_000, |_| true);
    assert_eq!(ends(&fleet), [Some(None)]);
}

/// Client 1 fails with this class for half a minute. The others succeed with this status from the
/// fifth second on.
fn with_failing_client(policy: Policy, class: &'static str, status_of: fn(u128) -> Option<u16>) -> Fleet {
    let mut fleet = Fleet::established(4, policy);
    fleet.class = Some(class);
    fleet.run(5000, |client| client > 1);
    assert_eq!(fleet.suspended(), [1]);
    fleet.status_of = status_of;
    fleet.run(25_000, |client| client > 1);
    fleet
}

#[test]
fn a_client_that_fails_with_the_status_of_all_is_not_suspended() {
    for policy in [adaptive(), Policy::new()] {
        let mut fleet = with_failing_client(policy, "401", |_| Some(401));
        let rejected = fleet.status().totals.rejected;
        fleet.run(45_000, |client| client > 1);
        assert_eq!(
            (fleet.suspended(), fleet.status().totals.rejected),
            (vec![], rejected)
        );
        let rules: Vec<_> = fleet.incidents().iter().map(|each| each.trigger.name()).collect();
        assert_eq!(rules, ["wrong_requests"]);
    }
}

/// A breaker of its own would be open, and the responses of the others keep the circuit closed.
#[test]
fn a_client_with_a_fault_of_its_own_stays_suspended() {
    type StatusOf = fn(u128) -> Option<u16>;
    let cases: [(_, StatusOf); 3] = [
        ("401", |client| (client > 2).then_some(401)),
        ("401", |_| Some(404)),
        ("timeout", |_| Some(404)),
    ];
    for (class, status_of) in cases {
        assert_eq!(
            with_failing_client(adaptive(), class, status_of).suspended(),
            [1],
            "{class}"
        );
    }
}

/// A fleet whose failures are errors with this status and code.
fn raising(policy: Policy, status: &'static str, code: Option<&str>) -> Fleet {
    let mut fleet = Fleet::established(4, policy);
    fleet.class = Some(status);
    fleet.facts = Some(Facts {
        status: status.parse().unwrap(),
        codes: code.into_iter().map(Into::into).collect(),
        ..Facts::default()
    });
    fleet
}

#[test]
fn raised_client_errors_reject_nothing_and_page_with_every_policy() {
    let rate = Policy::new().failure_rate_threshold(0.5);
    for policy in [Policy::new(), adaptive(), adaptive().max_attempts(3), rate] {
        for status in ["401", "403", "404"] {
            let mut fleet = raising(policy.clone(), status, None);
            fleet.run(20_000, |client| client > 1);
            fleet.run(58_000, |_| false);
            assert_eq!(ends(&fleet), [], "{status}, {policy:?}");
            fleet.run(5000, |_| false);
            assert_eq!(fleet.status().incident.unwrap().trigger.name(), "wrong_requests");
            assert_eq!(fleet.status().totals.rejected, 0, "{status}, {policy:?}");
        }
    }
}

#[test]
fn a_rule_a_revoked_key_and_an_explicit_failure_still_count() {
    let mut explicit = raising(Policy::new(), "404", None);
    explicit.facts = None;
    for mut fleet in [
        raising(Policy::new().class("404", ClassRule::MaxAttempts(5)), "404", None),
        raising(Policy::new(), "401", Some("invalid_api_key")),
        raising(adaptive(), "401", Some("invalid_api_key")),
        explicit,
    ] {
        fleet.run(3000, |_| false);
        assert_eq!(ends(&fleet), [None]);
    }
}

#[test]
fn the_revoked_key_of_one_service_pages_while_the_others_succeed() {
    for policy in [Policy::new(), adaptive()] {
        let mut fleet = Fleet::new(3, policy);
        fleet.service_of = |client| if client == 1 { "mail" } else { "shop" };
        fleet.run(10_000, |_| true);
        // Half of the replicas of a service are no revoked key.
        fleet.status_of = |client| (client == 2).then_some(401);
        fleet.run(90_000, |_| true);
        assert_eq!(ends(&fleet), []);
        fleet.status_of = |client| (client == 1).then_some(401);
        fleet.run(63_000, |_| true);
        assert_eq!(fleet.status().incident.unwrap().service.as_deref(), Some("mail"));
        fleet.restart_from_snapshot();
        fleet.run(60_000, |_| true);
        assert_eq!(ends(&fleet), [None]);
        fleet.status_of = |_| None;
        fleet.run(1000, |_| true);
        assert_eq!(ends(&fleet), [Some(None)]);
    }
}

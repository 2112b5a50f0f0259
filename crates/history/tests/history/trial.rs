//! Policies on what was recorded.

use std::time::Instant;

use brama_core::ClusterTime;
use brama_core::policy::{Expiry, ExpiryStrategy, Policy, Window};
use brama_core::report::Outcome::{self, Failure, Success};
use brama_history::trial::{CurrentCircuit, Opening, Trial, Verdict, policy_in_force};
use brama_history::{Slices, Timeline};
use brama_proto::{convert, v1};
use proptest::prelude::*;

use crate::cluster::{Cluster, START, name, open};

/// Reports the outcomes of each step, ten seconds apart or less, and returns the timeline.
fn recorded(policy: &Policy, steps: &[(u64, Vec<Outcome>)]) -> (Cluster, Timeline) {
    let mut cluster = Cluster::new(10_000);
    cluster.register("a", policy);
    for (ms, outcomes) in steps {
        cluster.pass(*ms);
        cluster.report("a", outcomes);
    }
    cluster.pass(2000);
    let timeline = cluster.timeline_in_memory("a");
    (cluster, timeline)
}

fn openings(timeline: &Timeline) -> Vec<ClusterTime> {
    let events = timeline.events.iter();
    events
        .filter(|event| event.r#type() == v1::EventType::CircuitOpened)
        .filter_map(|event| event.time.as_ref().map(convert::cluster_time))
        .collect()
}

/// Decides from the outcomes, also for the recorded policy: an option without an effect differs.
fn try_policy(cluster: &Cluster, policy: &Policy, timeline: &Timeline) -> Vec<Opening> {
    let policy = Policy {
        probe_timeout_ms: Some(12_345),
        ..policy.clone()
    };
    cluster.try_policy("a", &policy, timeline).openings
}

fn verdicts(openings: &[Opening]) -> Vec<Verdict> {
    openings.iter().map(|opening| opening.verdict).collect()
}

fn is_near(a: ClusterTime, b: ClusterTime) -> bool {
    a.max(b).since(a.min(b)).as_secs() <= 60
}

/// Failures at some times of an hour, and successes at others.
fn steps() -> impl Strategy<Value = Vec<(u64, Vec<Outcome>)>> {
    let outcomes = prop_oneof![
        3 => prop::collection::vec(Just(Success), 1..6),
        2 => prop::collection::vec(Just(Failure), 1..6),
        2 => prop::collection::vec(prop_oneof![Just(Success), Just(Failure)], 1..8),
    ];
    prop::collection::vec((1_u64..10_000, outcomes), 50..300)
}

fn consecutive() -> impl Strategy<Value = Policy> {
    let strategy = prop_oneof![Just(ExpiryStrategy::Fixed), Just(ExpiryStrategy::Progressive)];
    (1_u32..7, 100_u64..40_000, strategy, 1_u32..3, 1_u32..3).prop_map(
        |(max_attempts, expiry, strategy, successes, failures)| Policy {
            max_attempts: Some(max_attempts),
            expiry: Some(Expiry::Ms(expiry)),
            expiry_strategy: Some(strategy),
            half_open_successes: Some(successes),
            half_open_failures: Some(failures),
            ..Policy::default()
        },
    )
}

fn with_rates() -> impl Strategy<Value = Policy> {
    let window = prop_oneof![
        (1_000_u64..200_000).prop_map(Window::Ms),
        (10_u32..60).prop_map(Window::Calls)
    ];
    (window, 0.2_f64..0.9, 1_u32..12, 0_u32..9, 100_u64..40_000).prop_map(
        |(window, rate, minimum_calls, count, expiry)| Policy {
            max_attempts: Some(u32::MAX),
            expiry: Some(Expiry::Ms(expiry)),
            window: Some(window),
            minimum_calls: Some(minimum_calls),
            failure_rate_threshold: Some(rate),
            failure_count_threshold: Some(count),
            ..Policy::default()
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, max_shrink_iters: 200, ..ProptestConfig::default() })]

    /// Without knowing that the policy was in force: only from the outcomes.
    #[test]
    fn the_rules_for_failures_in_a_row_find_every_opening_again(policy in consecutive(), steps in steps()) {
        let (cluster, timeline) = recorded(&policy, &steps);
        let found = try_policy(&cluster, &policy, &timeline);
        let recorded = openings(&timeline);
        for at in &recorded {
            let named = found.iter().any(|opening| opening.verdict == Verdict::Opens && is_near(opening.at, *at));
            prop_assert!(named, "{at} of {recorded:?} is not in {found:?}");
        }
        prop_assert_eq!(found.len(), recorded.len(), "{:?} {:?}", found, recorded);
    }

    #[test]
    fn the_policy_in_force_names_every_opening(policy in with_rates(), steps in steps()) {
        let (cluster, timeline) = recorded(&policy, &steps);
        let in_force = policy_in_force(&cluster.machine, &name("a"));
        prop_assert_eq!(&in_force, &policy);
        let found = cluster.try_policy("a", &in_force, &timeline).openings;
        for at in openings(&timeline) {
            let named = found.iter().any(|opening| opening.verdict == Verdict::Opens && is_near(opening.at, at));
            prop_assert!(named, "{at} is not in {found:?}");
        }
        // Also if only the outcomes are known, none of them is said to be impossible.
        let found = try_policy(&cluster, &policy, &timeline);
        prop_assert!(!verdicts(&found).contains(&Verdict::StaysClosed), "{found:?}");
    }
}

fn limited(max_attempts: u32) -> Policy {
    Policy {
        max_attempts: Some(max_attempts),
        expiry: Some(Expiry::Ms(60_000)),
        ..Policy::default()
    }
}

#[test]
fn a_stricter_policy_opens_earlier_and_a_weaker_one_may_open() {
    let minute = |outcomes: &[Outcome]| (60_000, outcomes.to_vec());
    let steps = [
        minute(&[Success; 3]),
        minute(&[Failure, Failure, Success]),
        minute(&[Success; 3]),
        minute(&[Failure; 5]),
        minute(&[Success]),
        minute(&[Success]),
    ];
    let (cluster, timeline) = recorded(&limited(5), &steps);
    assert_eq!(openings(&timeline).len(), 1);

    let strict = try_policy(&cluster, &limited(2), &timeline);
    assert_eq!(verdicts(&strict), [Verdict::Opens, Verdict::Opens]);
    assert!(is_near(strict[0].at, START.plus_ms(120_000)) && !strict[0].recorded);
    assert!(is_near(strict[1].at, START.plus_ms(240_000)) && strict[1].recorded);

    let weak = try_policy(&cluster, &limited(6), &timeline);
    assert_eq!(
        verdicts(&weak),
        [Verdict::MayOpen],
        "the calls after the opening are not known"
    );
    assert!(weak[0].recorded);

    let off = try_policy(&cluster, &limited(u32::MAX), &timeline);
    assert_eq!(verdicts(&off), [Verdict::StaysClosed]);
    assert!(off[0].recorded);
}

#[test]
fn a_minute_of_version_0_6_can_be_too_long_to_decide() {
    // 12 failures in two minutes. Whether 6 of them were within 10 seconds is not known.
    let steps: Vec<_> = (0..24)
        .map(|step| (5_000, vec![if step % 2 == 0 { Failure } else { Success }; 1]))
        .collect();
    let (cluster, mut timeline) = recorded(&limited(u32::MAX), &steps);
    let with_count = |count| Policy {
        max_attempts: Some(u32::MAX),
        failure_count_threshold: Some(count),
        window: Some(Window::Ms(10_000)),
        ..Policy::default()
    };
    assert_eq!(try_policy(&cluster, &with_count(5), &timeline), []);
    let outcomes = timeline
        .minutes
        .iter_mut()
        .flat_map(|(_, minute)| &mut minute.outcomes);
    outcomes.for_each(|outcomes| outcomes.slices = Slices::default());
    assert_eq!(
        verdicts(&try_policy(&cluster, &with_count(5), &timeline)),
        [Verdict::MayOpen]
    );
    assert_eq!(try_policy(&cluster, &with_count(20), &timeline), []);
    assert_eq!(
        verdicts(&try_policy(&cluster, &with_count(1), &timeline))[0],
        Verdict::Opens
    );
}

#[test]
fn manual_commands_stay() {
    let folder = tempfile::tempdir().unwrap();
    let node = open(folder.path());
    let mut cluster = Cluster::new(1000);
    cluster.register("a", &limited(5));
    cluster.pass(60_000);
    cluster.apply(brama_core::Command::Open {
        name: name("a"),
        expiry: Some(Expiry::Never),
        reason: Some("maintenance".into()),
        caller: Default::default(),
    });
    cluster.pass(600_000);
    cluster.apply(brama_core::Command::Close {
        name: name("a"),
        reason: None,
        caller: Default::default(),
    });
    cluster.report("a", &[Failure; 2]);
    cluster.record(&node);
    let timeline = cluster.timeline(&node, "a");
    let found = try_policy(&cluster, &limited(2), &timeline);
    assert_eq!(verdicts(&found), [Verdict::Opens, Verdict::Opens]);
    assert_eq!(found[0].cause, v1::Cause::Manual);
    assert_eq!(found[0].expires_at, None);
    let invalid = Policy {
        max_attempts: Some(0),
        ..Policy::default()
    };
    let trial = Trial {
        current: &CurrentCircuit::of(&cluster.machine, &name("a")),
        policy: &invalid,
        from: START,
        to: cluster.now,
        deadline: Instant::now(),
    };
    assert!(trial.run(&timeline).is_err());
}

fn half_fail(window: Window) -> Policy {
    Policy {
        window: Some(window),
        failure_rate_threshold: Some(0.5),
        ..limited(u32::MAX)
    }
}

#[test]
fn successes_of_the_same_minute_hide_no_outage() {
    let burst = vec![
        (5000, vec![Failure; 30]),
        (1500, vec![Failure; 30]),
        (20, vec![Success; 100]),
    ];
    // Two calls a second, which fail from 1:35 to 2:25.
    let steady = (0..400).map(|i| (500, vec![if (190..290).contains(&i) { Failure } else { Success }]));
    for steps in [burst, steady.collect()] {
        let (cluster, timeline) = recorded(&limited(u32::MAX), &steps);
        for window in [
            Window::Ms(60_000),
            Window::Ms(10_000),
            Window::Calls(4),
            Window::Calls(50),
        ] {
            assert_eq!(
                verdicts(&try_policy(&cluster, &half_fail(window), &timeline)),
                [Verdict::Opens],
                "{window:?}"
            );
        }
    }
}

#[test]
fn calls_that_nobody_timed_may_be_slow() {
    let (cluster, timeline) = recorded(&limited(5), &[(1000, vec![Success; 100])]);
    let policy = Policy {
        slow_call_duration_ms: Some(1),
        ..limited(5)
    };
    assert_eq!(
        verdicts(&try_policy(&cluster, &policy, &timeline)),
        [Verdict::MayOpen]
    );
}

#[test]
fn an_answer_says_where_it_is_cut() {
    let (cluster, timeline) = recorded(
        &limited(5),
        &[(1000, vec![Failure]), (20 * 3_600_000, vec![Success])],
    );
    let policy = Policy {
        expiry: Some(Expiry::Ms(1)),
        half_open_timeout_ms: Some(1),
        ..limited(1)
    };
    let answer = cluster.try_policy("a", &policy, &timeline);
    assert_eq!(answer.openings.len(), 2000);
    assert!(is_near(answer.cut_at.unwrap(), answer.openings[1999].at));

    let late = Trial {
        current: &CurrentCircuit::of(&cluster.machine, &name("a")),
        policy: &policy,
        from: START,
        to: cluster.now,
        deadline: Instant::now(),
    };
    let answer = late.run(&timeline).unwrap();
    assert_eq!((answer.openings.len(), answer.cut_at), (0, Some(START)));
}

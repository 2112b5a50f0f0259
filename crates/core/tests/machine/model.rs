//! Applies random commands at random times to the machine and to a simple reference model. All
//! answers, statuses, events and deadlines must be equal.
//!
//! The machine counts summaries, has an index of timers and sweeps rarely. The
//! [reference model](reference_model) counts every outcome, examines all circuits each time, and
//! stores everything in vectors.

mod class_rules;
mod compare;
mod layers;
mod operation;
mod reference_model;

use std::collections::BTreeMap;

use brama_core::FeatureLevel;
use brama_core::event::{Event, EventKind, RuleKind};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use crate::size::size;
use compare::Pair;

proptest! {
    // More cases: PROPTEST_CASES=10000 cargo test -p brama-core --test machine model
    #![proptest_config(ProptestConfig {
        cases: size(32, 256),
        max_shrink_iters: 20_000,
        ..ProptestConfig::default()
    })]

    #[test]
    fn the_machine_agrees_with_the_reference_model(operations in operation::all(120)) {
        compare_at_both_levels(&operations)?;
    }

    #[test]
    fn eviction_agrees_with_the_reference_model(operations in operation::full_table(80)) {
        compare_with_restarts(FeatureLevel::NEWEST, &operations)?;
    }

    /// Reports of several sessions for one circuit: finds edge cases of rates, classes and
    /// reporters.
    #[test]
    fn rules_agree_with_the_reference_model(operations in operation::rules(80)) {
        compare_at_both_levels(&operations)?;
    }

    /// Only reports and manual commands for one circuit with a low threshold: finds edge cases of
    /// counting.
    #[test]
    fn counting_agrees_with_the_reference_model(operations in operation::counting(60)) {
        compare_at_both_levels(&operations)?;
    }
}

proptest! {
    // These cases are long, and the test of their coverage compares more of them.
    #![proptest_config(ProptestConfig {
        cases: ProptestConfig::default().cases / 10,
        max_shrink_iters: 2000,
        ..ProptestConfig::default()
    })]

    /// Sick and healthy deciding clients: finds edge cases of stops, waits, probes and grace
    /// periods, and of rates without the worst clients. The machine restarts from snapshots.
    #[test]
    fn fleets_agree_with_the_reference_model(operations in operation::fleet(40)) {
        compare_with_restarts(FeatureLevel::EIGHTH, &operations)?;
    }

    #[test]
    fn decisions_agree_with_the_reference_model(operations in operation::controlled_fleet(40)) {
        compare_with_restarts(FeatureLevel::NEWEST, &operations)?;
    }

    #[test]
    fn sheddings_agree_with_the_reference_model(operations in operation::adaptive_fleet(40)) {
        compare_with_restarts(FeatureLevel::NEWEST, &operations)?;
    }

    #[test]
    fn long_runs_of_sampled_calls_agree_with_the_reference_model(operations in operation::long_runs()) {
        compare_at_both_levels(&operations)?;
    }
}

fn compare_with_restarts(
    level: FeatureLevel,
    operations: &[operation::Operation],
) -> Result<(), TestCaseError> {
    let mut pair = Pair::new(level);
    for part in operations.chunks(16) {
        part.iter().try_for_each(|operation| pair.step(operation))?;
        pair.restore();
    }
    Ok(())
}

/// A cluster behaves as at its earlier level until it is upgraded. Each case takes one of three.
fn compare_at_both_levels(operations: &[operation::Operation]) -> Result<(), TestCaseError> {
    let earlier = [FeatureLevel::SIXTH, FeatureLevel::SEVENTH, FeatureLevel::EIGHTH][operations.len() % 3];
    for level in [earlier, FeatureLevel::NEWEST] {
        let mut pair = Pair::new(level);
        operations.iter().try_for_each(|operation| pair.step(operation))?;
    }
    Ok(())
}

/// Events of the cluster, and those that are counted by rule.
const NOT_IN_MODEL: [&str; 17] = [
    "unanswered_started",
    "unanswered_ended",
    "wrong_requests_started",
    "wrong_requests_ended",
    "settings_forgotten",
    "settings_changed",
    "suspension_started",
    "suspension_ended",
    "entry_changed",
    "shedding_started",
    "shedding_changed",
    "shedding_ended",
    "cluster_upgraded",
    "cluster_changed",
    "token_created",
    "token_revoked",
    "reporter_suspect",
];

/// Otherwise the tests above would compare nothing.
#[test]
fn the_operations_reach_every_rule_and_every_kind_of_event() {
    let mut found = BTreeMap::<String, u32>::new();
    let mut runner = TestRunner::deterministic();
    // At level 8, a rate seldom makes a client suspect. The next test counts that.
    let kinds = [
        (FeatureLevel::NEWEST, operation::all(120).boxed(), size(60, 300)),
        (FeatureLevel::SEVENTH, operation::rules(80).boxed(), size(60, 300)),
        (FeatureLevel::SEVENTH, operation::fleet(80).boxed(), size(8, 40)),
    ];
    for (level, operations, cases) in kinds {
        for _ in 0..cases {
            let mut pair = Pair::new(level);
            for operation in &operations.new_tree(&mut runner).unwrap().current() {
                pair.step(operation).unwrap();
            }
            for event in pair.events() {
                *found.entry(what_happened(event)).or_default() += 1;
            }
        }
    }
    let rules = RuleKind::ALL.map(RuleKind::name);
    let expected = rules
        .iter()
        .flat_map(|rule| ["circuit_opened", "reporter_suspect"].map(|event| format!("{event} {rule}")))
        .chain(
            EventKind::ALL
                .map(|kind| kind.name().to_owned())
                .into_iter()
                .filter(|name| name != "circuit_opened" && !NOT_IN_MODEL.contains(&&**name)),
        )
        .chain(
            [
                "circuit_closed, ramp",
                "circuit_opened expiry",
                "circuit_opened probe",
            ]
            .map(str::to_owned),
        );
    for event in expected {
        let count = found.get(&event).copied().unwrap_or(0);
        assert!(count >= size(1, 5), "{event}: {count} times, of {found:#?}");
    }
}

/// What the model says when it applies a rule for fleets of level 8.
const FLEET_RULES: [&str; 34] = [
    "a client stops because others are busy",
    "a client stops because others succeed",
    "a client waits after its doubtful probe",
    "a doubtful probe does not count",
    "a pause doubles",
    "a pause reaches the open period",
    "a rate needs a client that is not sick",
    "a rate of a time holds without the worst clients",
    "a rate of a time needs a sick client",
    "a rate of calls holds without the worst clients",
    "a rate of calls needs a sick client",
    "a rate of slow calls needs a sick client",
    "a run waits for other clients",
    "a run waits for the grace period",
    "a stopped client recovers",
    "a success ends a wait",
    "a success in a pause ends no stop",
    "an ordinary success ends a stop",
    "an overdue probe does not count",
    "a failed probe shows that a client is still suspended",
    "a wait ends because no other client is busy",
    "a wait ends without a success",
    "five sampled witnesses end a wait",
    "five witnesses shorten a wait",
    "only sampled calls count",
    "other clients have a head start",
    "successes before a failure end no wait",
    "the failures of a stopped client do not count",
    "the run of a class stops a client",
    "the third doubtful probe counts",
    "the unsampled failures of a stop count",
    "the window begins again after a grace period",
    "the window does not decide in a grace period",
    "unsampled failures count in a long run",
];

/// What the model says when it applies a rule for fleets from level 9 on.
const CONTROLLED_RULES: [&str; 21] = [
    "a decision opens a waiting circuit",
    "a returned permit is not granted",
    "a rule of the window is dismissed",
    "a rule of the window waits for a decision",
    "a run is dismissed",
    "a run waits for a decision",
    "a run waits for the grace period",
    "a spare probe does not count",
    "a success after a pause ends a suspension",
    "a success ends a wait",
    "a success in a pause ends no suspension",
    "a success in an outage ends a suspension",
    "a suspension survives an outage",
    "a wait ends without a success",
    "an overdue probe does not count",
    "only sampled calls count",
    "other clients have a head start",
    "the failures of a suspended client do not count",
    "the success of an overdue probe counts",
    "the window begins again after a grace period",
    "unsampled failures count in a long run",
];

#[test]
fn the_operations_reach_every_rule_for_fleets() {
    assert_reached(FeatureLevel::EIGHTH, &operation::fleet(80), &FLEET_RULES);
}

#[test]
fn the_operations_reach_every_rule_for_decisions() {
    assert_reached(
        FeatureLevel::NEWEST,
        &operation::controlled_fleet(80),
        &CONTROLLED_RULES,
    );
}

#[test]
fn the_operations_reach_every_rule_for_sheddings() {
    let rules = [
        "a decision ends a shedding",
        "a lease ends",
        "a limit is divided",
        "only a limit is divided",
        "a report ends a shedding without the option",
        "a stop ends suspensions",
        "a stop or another cause has an event",
        "another share has no event",
    ];
    assert_reached(FeatureLevel::NEWEST, &operation::adaptive_fleet(30), &rules);
}

#[test]
fn the_operations_reach_every_rule_for_eviction() {
    let rules = [
        "a place is reserved",
        "an offered circuit gives its place",
        "an offered circuit has settings",
        "an offered circuit is in trouble",
        "an offered circuit was used",
    ];
    let (mut runner, mut reached) = (TestRunner::deterministic(), Vec::new());
    for _ in 0..size(40, 200) {
        let mut pair = Pair::new(FeatureLevel::NEWEST);
        for operation in &operation::full_table(60).new_tree(&mut runner).unwrap().current() {
            pair.step(operation).unwrap();
        }
        reached.extend_from_slice(pair.reached());
    }
    for rule in rules {
        assert!(reached.contains(&rule), "{rule}");
    }
}

fn assert_reached(
    level: FeatureLevel,
    fleet: &impl Strategy<Value = Vec<operation::Operation>>,
    rules: &[&str],
) {
    let mut found = BTreeMap::<&str, u32>::new();
    let mut runner = TestRunner::deterministic();
    let long_runs = operation::long_runs();
    for case in 0..size(70, 200) {
        let operations = match case % 25 {
            0 => long_runs.new_tree(&mut runner).unwrap().current(),
            _ => fleet.new_tree(&mut runner).unwrap().current(),
        };
        let mut pair = Pair::new(level);
        for operation in &operations {
            pair.step(operation).unwrap();
        }
        assert!(pair.is_exact(), "case {case} was not compared to its end");
        for rule in pair.reached() {
            *found.entry(rule).or_default() += 1;
        }
    }
    println!("{found:#?}");
    for rule in rules {
        let count = found.get(rule).copied().unwrap_or(0);
        assert!(count >= size(1, 3), "{rule}: {count} times");
    }
}

fn what_happened(event: &Event) -> String {
    let details = event.details.as_deref();
    match details.map(|details| (&details.rule, details.ramp_ends_at)) {
        _ if details.is_some_and(|details| details.shadow.is_some()) => event.type_name().to_owned(),
        Some((Some(rule), _)) => format!("{} {}", event.type_name(), rule.kind.name()),
        Some((None, Some(_))) => format!("{}, ramp", event.type_name()),
        _ if event.kind == EventKind::CircuitOpened => format!("circuit_opened {}", event.cause.name()),
        _ => event.type_name().to_owned(),
    }
}

//! Applies random commands at random times to the machine and to a simple reference model. All
//! answers, statuses, events and deadlines must be equal.
//!
//! The machine counts summaries, has an index of timers and sweeps rarely. The
//! [reference model](reference_model) counts every outcome, examines all circuits each time, and
//! stores everything in vectors.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod compare;
mod operation;
mod reference_model;
#[path = "../support/mod.rs"]
mod support;

use std::collections::BTreeMap;

use brama_core::FeatureLevel;
use brama_core::event::{Event, EventKind, EventSubkind, RuleKind};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use compare::Pair;

proptest! {
    // More cases: PROPTEST_CASES=10000 cargo test -p brama-core --test model
    #![proptest_config(ProptestConfig { max_shrink_iters: 20_000, ..ProptestConfig::default() })]

    #[test]
    fn the_machine_agrees_with_the_reference_model(operations in operation::all(120)) {
        compare_at_both_levels(&operations)?;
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

/// A cluster behaves as at the level of the last release until it is upgraded.
fn compare_at_both_levels(operations: &[operation::Operation]) -> Result<(), TestCaseError> {
    for level in [FeatureLevel::SIXTH, FeatureLevel::NEWEST] {
        let mut pair = Pair::new(level);
        operations.iter().try_for_each(|operation| pair.step(operation))?;
    }
    Ok(())
}

/// Events of the cluster, and one that is counted by rule.
const NOT_IN_MODEL: [&str; 5] = [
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
    for _ in 0..300 {
        for operations in [
            operation::all(120).new_tree(&mut runner).unwrap().current(),
            operation::rules(80).new_tree(&mut runner).unwrap().current(),
        ] {
            let mut pair = Pair::new(FeatureLevel::NEWEST);
            for operation in &operations {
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
                .filter(|name| name != "circuit_opened"),
        )
        .chain(
            EventSubkind::ALL
                .map(|kind| kind.name().to_owned())
                .into_iter()
                .filter(|name| !NOT_IN_MODEL.contains(&&**name)),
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
        assert!(count >= 5, "{event}: {count} times, of {found:#?}");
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

//! Tests of summaries: they can be merged, exactly the possible ones are accepted, and a circuit
//! counts a summary like its outcomes one by one.

use std::collections::HashSet;

use brama_core::Summary;
use brama_core::command::query::CircuitStatus;
use brama_core::command::{Command, PermitId, ReportItem};
use brama_core::limits::MAX_OUTCOMES;
use brama_core::policy::{ClassRule, Expiry, Policy};
use brama_core::report::{Outcome, ReportDetails};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::support::{Driver, item, open, register, session_report};

/// Computes a summary directly from the documentation of its fields.
fn expected_summary(outcomes: &[Outcome]) -> Summary {
    let decisive: Vec<_> = outcomes.iter().filter(|o| **o != Outcome::Ignored).collect();
    let run = |from: &mut dyn Iterator<Item = &&Outcome>, of: Outcome| {
        from.take_while(|outcome| ***outcome == of).count() as u64
    };
    let count = |of| outcomes.iter().filter(|outcome| **outcome == of).count() as u64;
    let longest = (0..decisive.len()).map(|from| run(&mut decisive[from..].iter(), Outcome::Failure));
    Summary {
        failures: count(Outcome::Failure),
        successes: count(Outcome::Success),
        leading_failures: run(&mut decisive.iter(), Outcome::Failure),
        longest_failures: longest.max().unwrap_or(0),
        trailing_failures: run(&mut decisive.iter().rev(), Outcome::Failure),
        leading_successes: run(&mut decisive.iter(), Outcome::Success),
        ignored: count(Outcome::Ignored),
        rejected: 0,
        slow: 0,
    }
}

fn outcome() -> impl Strategy<Value = Outcome> {
    prop_oneof![4 => Just(Outcome::Failure), 3 => Just(Outcome::Success), 1 => Just(Outcome::Ignored)]
}

fn sequence() -> impl Strategy<Value = Vec<Outcome>> {
    vec(outcome(), 0..12)
}

/// Arbitrary numbers, including large ones: sums must not overflow.
fn any_summary() -> impl Strategy<Value = Summary> {
    let number = || prop_oneof![0_u64..4, Just(u64::MAX), any::<u64>()];
    vec(number(), 9).prop_map(|n| Summary {
        failures: n[0],
        successes: n[1],
        leading_failures: n[2],
        longest_failures: n[3],
        trailing_failures: n[4],
        leading_successes: n[5],
        ignored: n[6],
        rejected: n[7],
        slow: n[8],
    })
}

proptest! {
    #[test]
    fn a_summary_has_the_documented_numbers(outcomes in vec(outcome(), 0..40)) {
        prop_assert_eq!(Summary::of_all(outcomes.iter().copied()), expected_summary(&outcomes));
    }

    #[test]
    fn merged_summaries_equal_the_summary_of_all_outcomes(a in sequence(), b in sequence()) {
        let whole: Vec<_> = a.iter().chain(&b).copied().collect();
        prop_assert_eq!(expected_summary(&a).then(&expected_summary(&b)), expected_summary(&whole));
    }

    #[test]
    fn merging_is_associative_and_the_default_is_its_identity(a in sequence(), b in sequence(), c in sequence()) {
        let [a, b, c] = [a, b, c].map(|outcomes| expected_summary(&outcomes));
        prop_assert_eq!(a.then(&b).then(&c), a.then(&b.then(&c)));
        prop_assert_eq!(Summary::default().then(&a), a);
        prop_assert_eq!(a.then(&Summary::default()), a);
    }

    #[test]
    fn the_summary_of_any_sequence_is_valid(outcomes in vec(outcome(), 0..100), rejected in 0_u64..9) {
        let summary = Summary { rejected, ..expected_summary(&outcomes) };
        prop_assert_eq!(summary.validate(), Ok(()));
    }

    #[test]
    fn merging_and_validating_arbitrary_numbers_does_not_panic(a in any_summary(), b in any_summary()) {
        let both = a.then(&b);
        prop_assert!(both.calls() >= a.calls().max(b.calls()));
        let _ = (a.validate(), both.validate());
    }

    /// Compares a single summary with a command for each outcome.
    #[test]
    fn a_circuit_counts_a_summary_like_its_outcomes_one_by_one(
        shape in (1_u32..5, 1_u32..4, 0_u32..5),
        before in sequence(),
        state in 0..3,
        with_generation: bool,
        outcomes in vec(outcome(), 0..16),
    ) {
        let prepared = || prepare(shape, &before, state);
        let mut at_once = prepared();
        let generation = with_generation.then(|| at_once.status("a").generation);
        at_once.report(ReportItem { generation, ..one(&outcomes) });

        let mut one_by_one = prepared();
        for outcome in &outcomes {
            one_by_one.report(ReportItem { generation, ..one(&[*outcome]) });
        }
        prop_assert_eq!(status_without_revision(&at_once), status_without_revision(&one_by_one));
        let transitions = |driver: &Driver| {
            let mut names = driver.event_names();
            names.retain(|name| !matches!(*name, "success" | "failure"));
            names
        };
        prop_assert_eq!(transitions(&at_once), transitions(&one_by_one));
    }

    /// Compares a single summary with a command for each outcome, for a class that has a
    /// `max_attempts` of its own, and with `min_reporters`.
    #[test]
    fn a_class_counts_a_summary_like_its_outcomes_one_by_one(
        max_attempts in 1_u32..5,
        min_reporters in 1_u32..3,
        before in sequence(),
        outcomes in vec(outcome(), 0..16),
    ) {
        let policy = Policy {
            min_reporters: Some(min_reporters),
            ..Policy::new().class("timeout", ClassRule::MaxAttempts(max_attempts))
        };
        let prepared = || {
            let mut driver = Driver::newest();
            driver.ok(register("a", policy.clone()));
            driver.ok(session_report(7, 1, vec![timeouts(&before)]));
            driver
        };
        let (mut at_once, mut one_by_one) = (prepared(), prepared());
        at_once.report(timeouts(&outcomes));
        for outcome in &outcomes {
            one_by_one.report(timeouts(&[*outcome]));
        }
        let status = |driver: &Driver| CircuitStatus {
            last_classes: Vec::new(),
            ..status_without_revision(driver)
        };
        prop_assert_eq!(status(&at_once), status(&one_by_one));
    }

    #[test]
    fn a_circuit_counts_two_reports_like_their_merged_one(
        shape in (1_u32..5, 1_u32..4, 0_u32..5),
        before in sequence(),
        state in 0..3,
        first in sequence(),
        second in sequence(),
    ) {
        let mut apart = prepare(shape, &before, state);
        apart.report(one(&first));
        apart.report(one(&second));
        let mut merged = prepare(shape, &before, state);
        let summary = expected_summary(&first).then(&expected_summary(&second));
        merged.report(ReportItem { summary, ..one(&[]) });
        prop_assert_eq!(status_without_revision(&apart), status_without_revision(&merged));
    }
}

/// Tests all summaries with small numbers against the summaries of all sequences of up to 8
/// outcomes.
#[test]
fn exactly_the_possible_summaries_are_accepted() {
    const LONGEST: u64 = 8;
    let mut possible = HashSet::new();
    for length in 0..=LONGEST {
        for bits in 0_u32..1 << length {
            let outcome = |i| {
                if bits >> i & 1 == 1 {
                    Outcome::Failure
                } else {
                    Outcome::Success
                }
            };
            possible.insert(numbers(&expected_summary(
                &(0..length).map(outcome).collect::<Vec<_>>(),
            )));
        }
    }
    // Includes numbers that are larger than the number of outcomes.
    let beyond = LONGEST + 1;
    let mut checked = 0;
    for failures in 0..=LONGEST {
        for successes in 0..=LONGEST - failures {
            for leading_failures in 0..=beyond {
                for longest_failures in 0..=beyond {
                    for trailing_failures in 0..=beyond {
                        for leading_successes in 0..=beyond {
                            let summary = Summary {
                                failures,
                                successes,
                                leading_failures,
                                longest_failures,
                                trailing_failures,
                                leading_successes,
                                ..Summary::default()
                            };
                            checked += 1;
                            assert_eq!(
                                summary.validate().is_ok(),
                                possible.contains(&numbers(&summary)),
                                "{summary:?}"
                            );
                        }
                    }
                }
            }
        }
    }
    assert_eq!(checked, 45 * 10_000);
}

#[test]
fn counts_are_bounded() {
    let most = Summary {
        successes: MAX_OUTCOMES,
        leading_successes: MAX_OUTCOMES,
        ignored: MAX_OUTCOMES,
        rejected: MAX_OUTCOMES,
        ..Summary::default()
    };
    assert_eq!(most.validate(), Ok(()));
    let successes = MAX_OUTCOMES + 1;
    let too_many = [
        Summary {
            successes,
            leading_successes: successes,
            ..most
        },
        Summary {
            ignored: MAX_OUTCOMES + 1,
            ..most
        },
        Summary {
            rejected: MAX_OUTCOMES + 1,
            ..most
        },
    ];
    for summary in too_many {
        assert!(summary.validate().is_err(), "{summary:?}");
    }
}

#[test]
fn failure_counts_stop_at_their_largest_value() {
    let mut driver = Driver::new();
    driver.ok(register(
        "a",
        Policy {
            max_attempts: Some(u32::MAX),
            ..Policy::default()
        },
    ));
    let failures = MAX_OUTCOMES;
    let many = Summary {
        failures,
        leading_failures: failures,
        longest_failures: failures,
        trailing_failures: failures,
        ..Summary::default()
    };
    for _ in 0..4 {
        driver.report(ReportItem {
            summary: many,
            ..one(&[])
        });
    }
    assert_eq!(driver.status("a").failure_count, 4_000_000_000);
    driver.report(ReportItem {
        summary: many,
        ..one(&[])
    });
    assert_eq!(driver.status("a").failure_count, u32::MAX);
    assert_eq!(driver.event_names().last(), Some(&"circuit_opened"));
    assert_eq!(driver.status("a").totals.failures, 5 * failures);
}

fn numbers(summary: &Summary) -> [u64; 6] {
    [
        summary.failures,
        summary.successes,
        summary.leading_failures,
        summary.longest_failures,
        summary.trailing_failures,
        summary.leading_successes,
    ]
}

/// All failures have the class `timeout`.
fn timeouts(outcomes: &[Outcome]) -> ReportItem {
    let mut item = one(outcomes);
    if item.summary.failures > 0 {
        item.details = Some(Box::new(ReportDetails {
            classes: vec![("timeout".into(), item.summary.failures)],
            ..ReportDetails::default()
        }));
    }
    item
}

fn one(outcomes: &[Outcome]) -> ReportItem {
    ReportItem {
        summary: expected_summary(outcomes),
        ..item("a", "")
    }
}

/// A circuit with previous outcomes and `kept` failures. `state`: 0 closed, 1 open, 2 half-open
/// with a permit in use. The failure count can be above the threshold, which is lowered at the end.
fn prepare(
    (max_attempts, half_open_successes, kept): (u32, u32, u32),
    before: &[Outcome],
    state: i32,
) -> Driver {
    let mut driver = Driver::new();
    let policy = |max_attempts| Policy {
        max_attempts: Some(max_attempts),
        half_open_successes: Some(half_open_successes),
        expiry: Some(Expiry::Ms(1000)),
        ..Policy::default()
    };
    driver.ok(register("a", policy(100)));
    driver.report(one(before));
    for _ in 0..kept {
        driver.report(one(&[Outcome::Failure]));
    }
    driver.ok(crate::support::configure(Some("a"), policy(max_attempts)));
    if state > 0 {
        driver.ok(open("a"));
    }
    if state > 1 {
        driver.run(1000);
        driver.ok(Command::Acquire {
            name: crate::support::name("a"),
            permit: PermitId(1),
            session: None,
        });
    }
    driver
}

fn status_without_revision(driver: &Driver) -> CircuitStatus {
    let mut status = driver.status("a");
    status.revision = 0;
    if let Some(incident) = &mut status.incident {
        // The id is a revision. The count has all failures of the item that opened the circuit.
        (incident.id, incident.failures) = (0, 0);
    }
    status
}

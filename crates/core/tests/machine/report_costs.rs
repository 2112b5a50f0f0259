//! Measures what the rules of a policy add to the time in which a report item is applied.

use std::time::{Duration, Instant};

use brama_core::Batch;
use brama_core::policy::{ClassRule, Policy};

use crate::support::{Driver, TERM, item, register, session_report};

const CIRCUITS: usize = 1000;
const ITEMS: usize = 50;
const ROUNDS: usize = 50;

/// `cargo test --release -p brama-core --test report_costs -- --ignored --nocapture`
#[test]
#[ignore = "a measurement"]
fn measure_report_items() {
    let policies = [
        ("max_attempts", Policy::new().max_attempts(6)),
        ("failure rate", Policy::new().failure_rate_threshold(0.5)),
        ("failure count", Policy::new().failure_count_threshold(1_000_000)),
        (
            "all rules",
            Policy::new()
                .failure_rate_threshold(0.5)
                .slow_call_duration(Duration::from_secs(1))
                .min_reporters(3)
                .class("timeout", ClassRule::MaxAttempts(5)),
        ),
    ];
    let mut drivers = policies.map(|(name, policy)| (name, driver(&policy), Vec::new()));
    // The rounds alternate, so that changes of the machine's speed affect all of them.
    for round in 0..ROUNDS {
        for (_, driver, times) in &mut drivers {
            times.extend(round_of_reports(driver, round));
        }
    }
    let median = |times: &mut Vec<Duration>| {
        times.sort_unstable();
        times[times.len() / 2].as_nanos() as f64 / ITEMS as f64
    };
    let mut first = None;
    for (name, _, times) in &mut drivers {
        let ns = median(times);
        let more = ns - *first.get_or_insert(ns);
        println!("{name}: {ns:.0} ns for each item, {more:+.0} ns");
    }
}

fn driver(policy: &Policy) -> Driver {
    let mut driver = Driver::newest();
    for n in 0..CIRCUITS {
        driver.ok(register(&format!("circuit-{n}"), policy.clone()));
    }
    driver
}

/// Applies ten items for each circuit, one a second. One in ten has a failure. Returns the time of
/// each log entry.
fn round_of_reports(driver: &mut Driver, round: usize) -> Vec<Duration> {
    let batches: Vec<Batch> = (0..10 * CIRCUITS / ITEMS)
        .map(|n| {
            let items = (n * ITEMS..(n + 1) * ITEMS).map(|n| {
                let outcomes = if n % 10 == 0 { "SSFS" } else { "SSSS" };
                item(&format!("circuit-{}", n % CIRCUITS), outcomes)
            });
            let sequence = (round * 10 * CIRCUITS / ITEMS + n + 1) as u64;
            driver.advance(50);
            Batch {
                time: driver.now(),
                commands: vec![session_report(7, sequence, items.collect())],
                random: 0,
            }
        })
        .collect();
    let times = batches.iter().map(|batch| {
        let began = Instant::now();
        let answers = driver.machine.apply(TERM, batch);
        let time = began.elapsed();
        assert!(answers[0].is_ok(), "{answers:?}");
        time
    });
    times.collect()
}

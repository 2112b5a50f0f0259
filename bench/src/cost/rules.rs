//! What the rules of a policy add to the time in which a report item is applied.

use std::time::Duration;

use brama_core::command::SessionStamp;
use brama_core::policy::{ClassRule, Policy};
use brama_core::report::Outcome::{Failure, Success};
use brama_core::{CircuitName, Metadata};

use crate::timed::{Quantiles, TimedMachine, item, register, report};

/// The items of an entry.
const ITEMS: usize = 50;
const ROUNDS: usize = 50;

pub(super) fn measure(names: &[CircuitName]) -> anyhow::Result<()> {
    let all_rules = Policy::new()
        .failure_rate_threshold(0.5)
        .slow_call_duration(Duration::from_secs(1))
        .min_reporters(3)
        .class("timeout", ClassRule::MaxAttempts(5));
    let mut subjects = Vec::new();
    for (what, policy) in [
        ("max_attempts", Policy::new().max_attempts(6)),
        ("failure rate", Policy::new().failure_rate_threshold(0.5)),
        ("failure count", Policy::new().failure_count_threshold(1_000_000)),
        ("all rules", all_rules),
    ] {
        let mut timed = TimedMachine::newest()?;
        for name in names {
            timed.apply(vec![register(name, policy.clone(), Metadata::new())])?;
        }
        subjects.push((what, timed, Vec::new()));
    }
    // The rounds alternate, so that changes of the machine's speed affect all policies.
    for _ in 0..ROUNDS {
        for (_, timed, times) in &mut subjects {
            apply_round(timed, names, times)?;
        }
    }
    let mut first = None;
    for (what, _, times) in subjects {
        let ns = Quantiles::of(times).p50.as_nanos() as f64 / ITEMS as f64;
        let more = ns - *first.get_or_insert(ns);
        println!("{what}: {ns:.0} ns for each item, {more:+.0} ns");
    }
    Ok(())
}

/// Applies ten items for each circuit, one item a millisecond. One in ten has a failure. Adds the
/// time of each entry to `times`.
fn apply_round(
    timed: &mut TimedMachine,
    names: &[CircuitName],
    times: &mut Vec<Duration>,
) -> anyhow::Result<()> {
    for first in (0..10 * names.len()).step_by(ITEMS) {
        let items = (first..first + ITEMS).map(|n| {
            let third = if n % 10 == 0 { Failure } else { Success };
            item(&names[n % names.len()], &[Success, Success, third, Success])
        });
        let session = SessionStamp {
            id: 7,
            sequence: times.len() as u64 + 1,
        };
        timed.now = timed.now.plus_ms(ITEMS as u64 - 1);
        times.push(timed.apply(vec![report(Some(session), items.collect())])?);
    }
    Ok(())
}

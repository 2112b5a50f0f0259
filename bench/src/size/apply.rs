//! Measures how much a snapshot slows down entries that are applied while it is written. Runs in
//! this process, without other load.
//!
//! Freezing the state is O(1). Afterwards, the first change to each part of the state copies that
//! part for as long as the frozen state exists. Here each entry changes circuits that no other
//! entry changes, which is the worst case.

use std::time::Duration;

use brama_core::CircuitName;
use brama_core::policy::Policy;
use brama_core::report::Outcome;
use brama_harness::findings::Findings;
use brama_proto::convert;

use super::test_cluster;
use crate::timed::{Quantiles, TimedMachine, item, register, report};

/// The number of reports in an entry: a typical one, and the largest that the batcher creates.
const ENTRIES: [usize; 2] = [64, 4096];
/// The maximum delay that a snapshot may add to an entry.
const MAX_DELAY: Duration = Duration::from_millis(20);

pub(super) fn measure(circuits: u64) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    let mut timed = TimedMachine::new();
    let names = (0..circuits).map(|n| {
        let name = test_cluster::name(n);
        Ok(CircuitName::new(name.scope.as_deref(), &name.identifier)?)
    });
    let names: Vec<CircuitName> = names.collect::<anyhow::Result<_>>()?;
    for chunk in names.chunks(1000) {
        let commands = chunk.iter().enumerate().map(|(n, name)| {
            let metadata = convert::metadata(test_cluster::registration(n as u64).metadata)?;
            Ok(register(name, Policy::default(), metadata))
        });
        timed.apply(commands.collect::<anyhow::Result<_>>()?)?;
    }
    for size in ENTRIES {
        let mut plain = Vec::new();
        let mut beside = Vec::new();
        for round in 0..6 {
            let frozen = (round % 2 == 1).then(|| timed.machine.freeze());
            // Selects circuits that are far apart in the order of names and of numbers, so that few
            // of them share a leaf of the maps.
            for start in 0..(names.len() / size).min(200) {
                let commands = (0..size).map(|n| {
                    let name = &names[(start * size + n) * 7919 % names.len()];
                    report(None, vec![item(name, &[Outcome::Success])])
                });
                let took = timed.apply(commands.collect())?;
                if frozen.is_some() { &mut beside } else { &mut plain }.push(took);
            }
            // Dropped on another thread, as in a node.
            std::thread::spawn(move || drop(frozen));
        }
        let (plain, beside) = (Quantiles::of(plain), Quantiles::of(beside));
        findings.figure(format!("apply an entry of {size} reports"), plain.to_string());
        findings.figure(
            format!("apply an entry of {size} reports during a snapshot"),
            beside.to_string(),
        );
        let added = beside.p999.saturating_sub(plain.p999);
        findings.require(added <= MAX_DELAY, "size", || {
            format!("a snapshot delays an entry by {added:?} (p99.9), the limit is {MAX_DELAY:?}")
        });
        findings.checked(
            "size",
            format!("a snapshot delays an entry of {size} reports by {added:.1?} (p99.9)"),
        );
    }
    Ok(findings)
}

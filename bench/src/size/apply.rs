//! Measures how much a snapshot slows down entries that are applied while it is written. Runs in
//! this process, without other load.
//!
//! Freezing the state is O(1). Afterwards, the first change to each part of the state copies that
//! part for as long as the frozen state exists. Here each entry changes circuits that no other
//! entry changes, which is the worst case.

use std::time::Duration;

use anyhow::ensure;
use brama_core::command::{Batch, IfExists, Register, ReportBatch, ReportItem};
use brama_core::policy::Policy;
use brama_core::report::{Outcome, Summary};
use brama_core::{CircuitName, ClusterTime, Command, Machine};
use brama_harness::findings::Findings;
use brama_proto::convert;
use nix::time::{ClockId, clock_gettime};

use super::test_cluster;

/// The number of reports in an entry: a typical one, and the largest that the batcher creates.
const ENTRIES: [usize; 2] = [64, 4096];
/// The maximum delay that a snapshot may add to an entry.
const MAX_DELAY: Duration = Duration::from_millis(20);

pub(super) fn measure(circuits: u64) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    let mut machine = Machine::new();
    let mut time = 1_000_000_000;
    let names = (0..circuits).map(|n| {
        let name = test_cluster::name(n);
        Ok(CircuitName::new(name.scope.as_deref(), &name.identifier)?)
    });
    let names: Vec<CircuitName> = names.collect::<anyhow::Result<_>>()?;
    let mut apply = |machine: &mut Machine, commands: Vec<Command>| {
        time += 1000;
        let batch = Batch {
            time: ClusterTime::from_micros(time),
            commands,
            random: 0,
        };
        let began = processor_time();
        let answers = machine.apply(1, &batch);
        (
            processor_time().saturating_sub(began),
            answers.iter().all(Result::is_ok),
        )
    };
    for chunk in names.chunks(1000) {
        let commands = chunk.iter().enumerate().map(|(n, name)| {
            Ok(Command::Register(Box::new(Register {
                name: name.clone(),
                policy: Policy::default(),
                metadata: convert::metadata(test_cluster::registration(n as u64).metadata)?,
                if_exists: IfExists::Refuse,
                knows_added_options: true,
                caller: Default::default(),
                is_restricted: false,
            })))
        });
        let (_, all) = apply(&mut machine, commands.collect::<anyhow::Result<_>>()?);
        ensure!(all, "a registration was refused");
    }
    for size in ENTRIES {
        let mut plain = Vec::new();
        let mut beside = Vec::new();
        for round in 0..6 {
            let frozen = (round % 2 == 1).then(|| machine.freeze());
            // Selects circuits that are far apart in the order of names and of numbers, so that few
            // of them share a leaf of the maps.
            for start in 0..(names.len() / size).min(200) {
                let commands = (0..size).map(|n| report(&names[(start * size + n) * 7919 % names.len()]));
                let (took, all) = apply(&mut machine, commands.collect());
                ensure!(all, "a report was refused");
                if frozen.is_some() { &mut beside } else { &mut plain }.push(took);
            }
            // Dropped on another thread, as in a node.
            std::thread::spawn(move || drop(frozen));
        }
        let (plain, beside) = (quantiles(plain), quantiles(beside));
        findings.figure(format!("apply an entry of {size} reports"), shown(plain));
        findings.figure(
            format!("apply an entry of {size} reports during a snapshot"),
            shown(beside),
        );
        let added = beside[1].saturating_sub(plain[1]);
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

fn report(name: &CircuitName) -> Command {
    let item = ReportItem {
        name: name.clone(),
        generation: None,
        permit: None,
        summary: Summary::of(Outcome::Success),
        reason: None,
        metadata: Default::default(),
        details: None,
    };
    Command::Report(ReportBatch {
        session: None,
        items: vec![item],
        is_deciding: false,
    })
}

/// The CPU time of this thread, so that other load on the machine does not count.
fn processor_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

/// The median, p99.9 and the maximum.
fn quantiles(mut took: Vec<Duration>) -> [Duration; 3] {
    took.sort_unstable();
    let at = |quantile: f64| {
        let index = (took.len() as f64 * quantile) as usize;
        took.get(index.min(took.len().saturating_sub(1)))
            .copied()
            .unwrap_or_default()
    };
    [at(0.5), at(0.999), at(1.0)]
}

fn shown([median, most, longest]: [Duration; 3]) -> String {
    format!("p50 {median:.2?}, p99.9 {most:.2?}, max {longest:.2?}")
}

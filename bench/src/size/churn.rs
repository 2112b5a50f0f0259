//! Checks that the memory of the state stays constant while circuits are replaced and the state is
//! frozen repeatedly. Runs in this process, without other load.
//!
//! This also tests the allocator: freed memory is fragmented by memory in use, and more so while a
//! frozen state exists.

use anyhow::{Context, ensure};
use brama_core::command::{Batch, Register, ReportBatch, ReportItem};
use brama_core::format::snapshot::Frozen;
use brama_core::policy::Policy;
use brama_core::report::{Outcome, Summary};
use brama_core::{CircuitName, ClusterTime, Command, Machine};
use brama_harness::findings::Findings;
use brama_harness::process_stats;
use brama_proto::convert;

use super::{shown, test_cluster};

/// The number of circuits at a time.
const CIRCUITS: u64 = 2000;
/// The number of entries, each with ten reports. Every second entry replaces the oldest circuit.
const ENTRIES: u64 = 480_000;
/// The entries before them, which fill all limited buffers. The last one to fill has the names of
/// about 100,000 unregistered circuits.
const WARM_UP: u64 = 200_000;
/// The interval between the starts of two snapshots, and the duration of a snapshot, in entries.
const SNAPSHOT: [u64; 2] = [8000, 2000];
/// How often the memory is measured. Each measurement is halfway between two snapshots.
const MEASUREMENTS: u64 = 12;
/// How much any later measurement may exceed the first one.
const GROWTH: f64 = 0.15;

pub(super) fn measure() -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    let mut churn = Churn {
        machine: Machine::new(),
        oldest: 0,
        next: 0,
        frozen: None,
    };
    let mut measured = Vec::new();
    for step in 0..WARM_UP + ENTRIES {
        churn.entry(step)?;
        if step >= WARM_UP && (step + SNAPSHOT[0] / 2).is_multiple_of(ENTRIES / MEASUREMENTS) {
            let bytes = process_stats::resident_bytes(&[std::process::id()]);
            measured.push(*bytes.first().context("cannot read the memory of this process")? as f64);
        }
    }
    let (first, later) = measured.split_first().context("the memory was never measured")?;
    let most = later.iter().copied().fold(0.0, f64::max);
    findings.figure(
        format!("memory after {} circuits", churn.next),
        measured
            .iter()
            .map(|bytes| shown(*bytes))
            .collect::<Vec<_>>()
            .join(", "),
    );
    findings.require(most <= first * (1.0 + GROWTH), "size", || {
        format!("the memory grew from {} to {}", shown(*first), shown(most))
    });
    findings.checked(
        "size",
        format!(
            "the memory was {} at first and at most {} later",
            shown(*first),
            shown(most)
        ),
    );
    Ok(findings)
}

struct Churn {
    machine: Machine,
    /// The existing circuits have the numbers from this one ...
    oldest: u64,
    /// ... up to this one, exclusively.
    next: u64,
    frozen: Option<Frozen>,
}

impl Churn {
    fn entry(&mut self, step: u64) -> anyhow::Result<()> {
        let mut commands = Vec::new();
        if step.is_multiple_of(2) && self.next == self.oldest + CIRCUITS {
            commands.push(Command::Unregister {
                name: name(self.oldest)?,
                reason: None,
                caller: Default::default(),
            });
            self.oldest += 1;
        }
        while self.next < self.oldest + CIRCUITS {
            commands.push(Command::Register(Box::new(Register {
                policy: Policy {
                    max_attempts: Some(3),
                    ..Policy::default()
                },
                metadata: convert::metadata(test_cluster::registration(self.next).metadata)?,
                ..Register::new(name(self.next)?)
            })));
            self.next += 1;
        }
        for n in 0..10 {
            let outcome = if n % 3 == 0 {
                Outcome::Failure
            } else {
                Outcome::Success
            };
            commands.push(Command::Report(ReportBatch {
                items: vec![ReportItem {
                    reason: Some("connect: connection refused".into()),
                    ..ReportItem::new(
                        name(self.oldest + (step * 10 + n) * 7919 % CIRCUITS)?,
                        Summary::of(outcome),
                    )
                }],
                ..ReportBatch::default()
            }));
        }
        let time = ClusterTime::from_micros(1_000_000_000 + step * 5000);
        let answers = self.machine.apply(
            1,
            &Batch {
                time,
                commands,
                random: 0,
            },
        );
        ensure!(answers.iter().all(Result::is_ok), "a command was refused");
        let [every, takes] = SNAPSHOT;
        if step.is_multiple_of(every) {
            self.frozen = Some(self.machine.freeze());
        } else if step % every == takes
            && let Some(frozen) = self.frozen.take()
        {
            // Written and dropped on another thread, as in a node.
            let written = std::thread::spawn(move || frozen.write_to(&mut std::io::sink())).join();
            written.map_err(|_| anyhow::anyhow!("the thread that writes the state panicked"))??;
        }
        Ok(())
    }
}

fn name(n: u64) -> anyhow::Result<CircuitName> {
    let name = test_cluster::name(n);
    Ok(CircuitName::new(name.scope.as_deref(), &name.identifier)?)
}

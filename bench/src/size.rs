//! Tests with large amounts of data: a hundred thousand circuits, as many sessions, and ten
//! thousand subscribers.
//!
//! - `memory`: the memory of circuits and sessions, the limits of their numbers, the latency of
//!   reads and reports meanwhile, and a restart from the log alone.
//! - `adaptive`: the memory of as many adaptive circuits, which deciding clients use.
//! - `restart`: restarts from a snapshot, and from a snapshot with the longest possible log after
//!   it.
//! - `snapshots`: how long snapshots delay entries.
//! - `subscribers`: the cost of subscribers, idle and during a load that does not concern them, and
//!   that each receives its events.
//! - `apply`: how much a snapshot slows down entries, measured in this process.
//! - `churn`: whether the memory of the state stays constant while circuits are replaced, measured
//!   in this process.

mod adaptive;
mod apply;
mod churn;
mod memory;
mod reads;
mod restart;
mod snapshots;
mod subscribers;
mod test_cluster;

use std::path::Path;

use brama_harness::findings::Findings;
use clap::{Args, ValueEnum};

/// The maximum memory of a node with all data, in bytes, at any time including its start. About
/// half is for the history of a minute in which all circuits are registered and have reports.
const NODE: u64 = 640 * 1024 * 1024;

/// The amounts of data.
#[derive(Args, Clone, Debug)]
pub(crate) struct Sizes {
    #[arg(long, default_value_t = 100_000)]
    pub(crate) circuits: u64,
    #[arg(long, default_value_t = 100_000)]
    pub(crate) sessions: u64,
    #[arg(long, default_value_t = 10_000)]
    pub(crate) subscribers: u64,
    /// Subjects to measure [default: all]
    #[arg(value_enum)]
    subjects: Vec<Subject>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Subject {
    Adaptive,
    Apply,
    Churn,
    Memory,
    Restart,
    Snapshots,
    Subscribers,
}

/// Measures all subjects, each with its own nodes.
///
/// # Errors
/// If a measurement fails. An exceeded limit is a finding instead.
pub(crate) async fn measure(sizes: &Sizes, data: &Path) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    let subjects: &[Subject] = if sizes.subjects.is_empty() {
        Subject::value_variants()
    } else {
        &sizes.subjects
    };
    for subject in subjects {
        eprintln!("{subject:?} ...");
        match subject {
            Subject::Adaptive => findings.merge(adaptive::measure(sizes, data).await?),
            Subject::Apply => {
                let circuits = sizes.circuits;
                findings.merge(tokio::task::spawn_blocking(move || apply::measure(circuits)).await??);
            }
            Subject::Churn => findings.merge(tokio::task::spawn_blocking(churn::measure).await??),
            Subject::Memory => findings.merge(memory::measure(sizes, data).await?),
            Subject::Restart => findings.merge(restart::measure_all(sizes, data).await?),
            Subject::Snapshots => findings.merge(snapshots::measure(sizes, data).await?),
            Subject::Subscribers => findings.merge(subscribers::measure(sizes, data).await?),
        }
    }
    Ok(findings)
}

/// Adds the peak memory of a node to the findings, and checks its limit.
fn check_node(findings: &mut Findings, what: &str, when: &str, most: u64) {
    findings.figure(what, shown(most as f64));
    // The value is zero if the process has ended.
    findings.require(most > 0 && most <= NODE, "size", || {
        format!(
            "a node used {}{when}, the limit is {}",
            shown(most as f64),
            shown(NODE as f64)
        )
    });
}

/// Formats bytes with a unit.
fn shown(bytes: f64) -> String {
    if bytes.abs() < 8.0 * 1024.0 {
        format!("{bytes:.0} B")
    } else if bytes.abs() < 1024.0 * 1024.0 {
        format!("{:.1} KiB", bytes / 1024.0)
    } else {
        format!("{:.0} MiB", bytes / (1024.0 * 1024.0))
    }
}

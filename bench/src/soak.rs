//! Tests a cluster over a long time, under a steady load with changing circuits, subscribers and
//! processes.
//!
//! ```text
//!   traffic      clients that send commands at a fixed rate, with retries until each is answered
//!   listeners    subscribers that connect, check the order of events, and disconnect
//!   restarts     nodes that are killed or asked to end, in turn
//!   samples      memory, disk, descriptors, threads and tasks of each node, every few seconds
//!   growth       examines the samples after the first third
//!   chart        draws the samples
//! ```

mod chart;
mod growth;
mod listeners;
mod restarts;
mod samples;
mod traffic;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use brama_faults::cluster::{Cluster, ClusterOptions};
use brama_faults::monitor::Monitor;
use brama_harness::findings::Findings;
use clap::Args;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::growth::Growth;
use self::listeners::Listeners;
use self::restarts::Processes;
use self::samples::{Quantity, Samples};
use self::traffic::Traffic;

/// The share of the rate that must be reached. Otherwise the soak is inconclusive.
const REACHED: f64 = 0.95;

/// The number of nodes that are not restarted in the examined time. Growth must be measurable for
/// this many nodes.
const MIN_MEASURED_NODES: usize = 2;

/// The options of a soak.
#[derive(Args, Clone, Debug)]
pub(crate) struct Soak {
    #[arg(long, default_value_t = 20.0)]
    minutes: f64,
    /// Commands per second
    #[arg(long, default_value_t = 2000.0)]
    rate: f64,
    /// Circuits at a time; all of them are replaced continuously
    #[arg(long, default_value_t = 2000)]
    circuits: u64,
    /// Subscribers at a time
    #[arg(long, default_value_t = 40)]
    subscribers: u64,
    /// Folder for the results
    #[arg(long, default_value = "target/soak")]
    out: PathBuf,
    /// Runs no cluster: examines and draws the `samples.json` of an earlier soak
    #[arg(long)]
    judge: Option<PathBuf>,
    /// For short tests: does not require enough samples to detect growth
    #[arg(long)]
    smoke: bool,
}

impl Soak {
    fn lasts(&self) -> Duration {
        Duration::from_secs_f64(self.minutes * 60.0)
    }
}

/// Runs the soak, writes `samples.json`, `samples.csv` and `soak.svg`, and returns the findings.
///
/// # Errors
/// If the cluster cannot be started, or the results cannot be written.
pub(crate) async fn run(soak: &Soak, data: &Path) -> anyhow::Result<Findings> {
    if let Some(file) = &soak.judge {
        let text = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
        let samples =
            serde_json::from_slice(&text).context("the file does not contain the samples of a soak")?;
        let mut findings = Findings::default();
        judge(soak, &samples, &mut findings);
        write(soak, &samples)?;
        return Ok(findings);
    }
    let settings = vec![
        ("log", "level", "warn".into()),
        ("events", "progress_interval", "3s".into()),
        // The memory of a day of history grows with its files. They reach this in the first third.
        ("history", "max_bytes", (256_i64 << 20).into()),
    ];
    let options = ClusterOptions {
        settings,
        ..Default::default()
    };
    let cluster = Arc::new(Cluster::start_in(data, options).await?);
    traffic::prepare(&cluster, soak).await?;
    let begin = Instant::now();
    let end = begin + soak.lasts();
    let stop = CancellationToken::new();
    let tasks = TaskTracker::new();
    let monitor = Arc::new(Monitor::default());
    let processes = Arc::new(Processes::new(begin));
    let traffic = Traffic::start(&cluster, soak, begin, &tasks, &stop)?;
    let listeners = Listeners::start(cluster.addresses(), soak.subscribers, &tasks, &stop);
    let restarts = restarts::run(cluster.clone(), processes.clone(), soak.lasts());
    let restarts = tasks.spawn(stop.clone().run_until_cancelled_owned(restarts));
    let samples = Samples::take(&cluster, &processes, &traffic, &monitor, begin, end).await?;
    // Waits for a restart that is in progress before the final check.
    stop.cancel();
    tasks.close();
    let restarted = restarts.await?;
    tasks.wait().await;

    let mut findings = Findings::default();
    if let Some(Err(error)) = restarted {
        findings.broken("G12", format!("{error:#}"));
    }
    findings.merge(whole(&cluster, &monitor).await);
    findings.merge(traffic.findings(soak.lasts()));
    findings.merge(listeners.findings());
    findings.figure("restarts", processes.count().to_string());
    judge(soak, &samples, &mut findings);
    write(soak, &samples)?;
    Ok(findings)
}

fn write(soak: &Soak, samples: &Samples) -> anyhow::Result<()> {
    std::fs::create_dir_all(&soak.out).with_context(|| format!("cannot create {}", soak.out.display()))?;
    std::fs::write(soak.out.join("samples.json"), serde_json::to_vec(samples)?)?;
    std::fs::write(soak.out.join("samples.csv"), samples.csv())?;
    chart::draw(samples, &soak.out.join("soak.svg"))?;
    println!("the results are in {}", soak.out.display());
    Ok(())
}

/// Checks that all nodes end with the same state.
async fn whole(cluster: &Cluster, monitor: &Monitor) -> Findings {
    let mut findings = Findings::default();
    if let Err(error) = restarts::start_all(cluster).await {
        findings.broken("G12", format!("{error:#}"));
    } else if let Ok(nodes) = cluster.connect() {
        for status in cluster.statuses(&nodes).await.into_iter().flatten() {
            monitor.record_status(&status);
        }
    }
    let observed = monitor.observed();
    findings.merge(observed.findings);
    findings.checked(
        "G1",
        format!("equal states at {} log positions", observed.compared),
    );
    findings
}

/// Checks the growth and the maximum of each quantity, for each node.
fn judge(soak: &Soak, samples: &Samples, findings: &mut Findings) {
    let from = Duration::from_secs_f64(samples.lasted / 3.0);
    let mut inconclusive = false;
    for quantity in Quantity::ALL {
        let mut shown = Vec::new();
        let mut most = 0.0_f64;
        let mut measured = 0;
        for node in 0..samples.nodes() {
            let points = samples.points(node, quantity);
            most = points.iter().map(|point| point.value).fold(most, f64::max);
            match growth::judge(&samples.judged(node, quantity), from, quantity.bound()) {
                // The processes of this node were too short.
                Growth::Unknown => {}
                Growth::Flat { by, level } => {
                    measured += 1;
                    shown.push(format!("{by:+.1} of {level:.0} (node {})", node + 1));
                }
                Growth::Grows { by, level } => {
                    measured += 1;
                    shown.push(format!("{by:+.1} of {level:.0} (node {}) !", node + 1));
                    let what = format!(
                        "{} of node {} grew by {by:.1} from {level:.1}",
                        quantity.name(),
                        node + 1
                    );
                    findings.broken("flat", what);
                }
            }
        }
        inconclusive |= measured < MIN_MEASURED_NODES;
        if most > 0.0 {
            let mut text = format!("at most {most:.0}");
            if !shown.is_empty() {
                text += &format!("; change after the first third: {}", shown.join(", "));
            }
            findings.figure(quantity.name(), text);
            if let Some(limit) = quantity.limit() {
                findings.require(most <= limit, "size", || {
                    format!("{} reached {most:.0}, the limit is {limit:.0}", quantity.name())
                });
            }
        }
    }
    if !inconclusive {
        findings.checked("flat", "memory, disk, descriptors, threads and tasks");
    } else if !soak.smoke {
        findings.inconclusive("the soak was too short to detect growth");
    }
}

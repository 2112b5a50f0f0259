//! Tests G3 and measures the cost: one client reports a million outcomes per second while leaders
//! die. Each outcome counts once, and the cluster gets few batches.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use brama_client::{Circuit, Client, Decision};

use crate::cluster::status;
use crate::toolkit::*;

const CIRCUITS: usize = 8;
/// One of this number of outcomes is a failure: a hundred per second.
const FAILURE_INTERVAL: u64 = 10_000;
const MAX_BATCHES_PER_SECOND: f64 = 100.0;
/// The share of `rate` that the machine must reach, or the run has no result.
const MIN_RATE_SHARE: f64 = 0.9;

/// Report a million outcomes per second from one client while leaders die
#[derive(Args, Debug)]
pub struct Arguments {
    /// Outcomes per second
    #[arg(long, default_value_t = 1_000_000)]
    rate: u64,
    #[arg(long, default_value_t = 30)]
    seconds: u64,
}

/// Reports from one thread, and kills the leader twice.
pub(super) async fn run(Arguments { rate, seconds }: Arguments) -> Result<Findings> {
    let mut findings = Findings::default();
    let cluster = Setup::default().start_nodes().await?;
    let nodes = cluster.connect()?;
    let client = Client::builder()
        .endpoints(cluster.endpoints())
        .timeout(TIMEOUT)
        .connect()
        .await?;
    let circuits = closed_circuits(&client, CIRCUITS).await?;
    let applied = async || Some(status(&nodes, cluster.leader(&nodes).await?).await?.applied_index);
    let log_index = || wait_for("the leader responds", applied);
    let before = log_index().await?;
    let end = Arc::new(AtomicBool::new(false));
    let reporting = {
        let (circuits, end) = (circuits.clone(), end.clone());
        std::thread::spawn(move || report(&circuits, rate, &end))
    };
    let began = Instant::now();
    for _ in 0..2 {
        sleep(Duration::from_secs(seconds).mul_f64(0.3)).await;
        let leader = cluster.wait_for_leader(&nodes, TIMEOUT).await?;
        cluster.nodes()[leader].kill().await?;
        sleep(Duration::from_secs(seconds).mul_f64(0.1)).await;
        cluster.nodes()[leader].start()?;
        cluster.wait_until_ready(TIMEOUT).await?;
    }
    sleep(Duration::from_secs(seconds).saturating_sub(began.elapsed())).await;
    end.store(true, Ordering::Relaxed);
    let Reported {
        outcomes,
        passed,
        elapsed,
    } = match tokio::task::spawn_blocking(move || reporting.join()).await? {
        Ok(reported) => reported,
        Err(_) => bail!("the thread that reports outcomes panicked"),
    };
    client.flush().await?;
    let batches = client.report_stats().batches;
    let entries = log_index().await? - before;

    let per_second = passed as f64 / elapsed.as_secs_f64();
    findings.figure("outcomes a second", format!("{per_second:.0}, {passed} in all"));
    let rate_of = |count: u64| count as f64 / elapsed.as_secs_f64();
    findings.figure(
        "batches a second",
        format!(
            "{:.1}; log entries {:.1}, including elections and timers",
            rate_of(batches),
            rate_of(entries)
        ),
    );
    if per_second < rate as f64 * MIN_RATE_SHARE {
        findings.missed(format!(
            "only {per_second:.0} outcomes a second were reported, not {rate}"
        ));
    }
    findings.require(
        rate_of(batches) < MAX_BATCHES_PER_SECOND && rate_of(entries) < MAX_BATCHES_PER_SECOND,
        "bound",
        || {
            format!(
                "{:.1} batches and {:.1} entries a second",
                rate_of(batches),
                rate_of(entries)
            )
        },
    );
    findings.checked(
        "bound",
        format!("under {MAX_BATCHES_PER_SECOND} batches and entries a second"),
    );
    for (circuit, outcomes) in circuits.iter().zip(outcomes) {
        let totals = circuit.status().await?.totals;
        let reported = [totals.successes, totals.failures];
        findings.require(reported == outcomes, "G3", || {
            format!(
                "{}: {outcomes:?} successes and failures were reported, the cluster has {reported:?}",
                circuit.name()
            )
        });
    }
    findings.checked(
        "G3",
        format!("{passed} outcomes over {CIRCUITS} circuits, each counted once; two leaders were killed"),
    );
    Ok(findings)
}

struct Reported {
    /// Successes and failures of each circuit.
    outcomes: Vec<[u64; 2]>,
    passed: u64,
    elapsed: Duration,
}

fn report(circuits: &[Circuit], rate: u64, end: &AtomicBool) -> Reported {
    let mut outcomes = vec![[0; 2]; circuits.len()];
    let mut passed = 0_u64;
    let began = Instant::now();
    while !end.load(Ordering::Relaxed) {
        for _ in 0..rate / 1000 {
            let which = usize::try_from(passed).unwrap_or(0) % circuits.len();
            // The circuits stay closed. A rejected call would be missing in the totals.
            let Decision::Pass(permit) = circuits[which].decide() else {
                continue;
            };
            passed += 1;
            if passed.is_multiple_of(FAILURE_INTERVAL) {
                permit.failure("boom");
                outcomes[which][1] += 1;
            } else {
                permit.success();
                outcomes[which][0] += 1;
            }
        }
        let due = Duration::from_secs_f64(passed as f64 / rate as f64);
        std::thread::sleep(due.saturating_sub(began.elapsed()));
    }
    Reported {
        outcomes,
        passed,
        elapsed: began.elapsed(),
    }
}

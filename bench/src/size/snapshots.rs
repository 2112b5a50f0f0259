//! Measures how long building a snapshot delays entries.
//!
//! There are two sources. Each node measures all entries that it applies while it builds a
//! snapshot, and logs how many took longer than 20 ms. Clients send reports at a steady rate, which
//! are divided by whether a node was building a snapshot at that time.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use brama_harness::findings::Findings;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::Instant;

use super::reads::ReportOne;
use super::test_cluster::TestCluster;
use super::{Sizes, shown};
use crate::figures::Latencies;
use crate::load::Operation;

/// The maximum delay of an entry. The nodes count those that took longer.
const MAX_DELAY: Duration = Duration::from_millis(20);
/// One of this many entries may exceed it (p99.9), because the system can interrupt a thread at any
/// time.
const ONE_OF: u64 = 1000;
/// Reports per second, each for another circuit.
const RATE: f64 = 500.0;
const HOW_LONG: Duration = Duration::from_secs(60);
/// The number of entries between snapshots. Several are built during the measurement.
const SNAPSHOT_EVERY: i64 = 1000;

/// The required fields of a line in a node's log.
#[derive(Deserialize)]
struct Line {
    timestamp: String,
    message: String,
    bytes: Option<u64>,
    took_ms: Option<u64>,
    applies: Option<u64>,
    applies_held_up: Option<u64>,
    slowest_apply_us: Option<u64>,
}

/// One snapshot of one node.
struct Built {
    bytes: u64,
    took: Duration,
    ended: SystemTime,
    applies: u64,
    held_up: u64,
    slowest_apply: Duration,
}

pub(super) async fn measure(sizes: &Sizes, data: &Path) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    let settings = vec![("raft", "snapshot_every", SNAPSHOT_EVERY.into())];
    let test_cluster = TestCluster::start(data, settings).await?;
    test_cluster.register(0..sizes.circuits).await?;
    test_cluster.report(0..sizes.circuits).await?;
    test_cluster
        .open_sessions(0..sizes.sessions, sizes.circuits)
        .await?;
    test_cluster.settle().await?;
    let began = SystemTime::now();
    let seen = load(&test_cluster, sizes).await;
    let mut built = Vec::new();
    for node in test_cluster.cluster.nodes() {
        let log = std::fs::read_to_string(node.log_path())?;
        built.extend(log.lines().filter_map(read).filter(|built| built.ended >= began));
    }
    let (beside, apart) = (Latencies::new(), Latencies::new());
    for (intended, latency) in seen {
        let overlaps =
            |built: &Built| intended + latency >= built.ended - built.took && intended <= built.ended;
        if built.iter().any(overlaps) {
            &beside
        } else {
            &apart
        }
        .record(latency);
    }
    if built.is_empty() {
        findings.inconclusive("no snapshot was built");
        return Ok(findings);
    }
    let longest = built.iter().map(|built| built.took).max().unwrap_or_default();
    let bytes = built.iter().map(|built| built.bytes).max().unwrap_or_default();
    let applies: u64 = built.iter().map(|built| built.applies).sum();
    let held_up: u64 = built.iter().map(|built| built.held_up).sum();
    let slowest = built
        .iter()
        .map(|built| built.slowest_apply)
        .max()
        .unwrap_or_default();
    findings.figure(
        "snapshots",
        format!(
            "{} of up to {}, built in at most {longest:?}",
            built.len(),
            shown(bytes as f64)
        ),
    );
    findings.figure(
        format!("entries during snapshots that took longer than {MAX_DELAY:?}"),
        format!("{held_up} of {applies}, the slowest {slowest:?}"),
    );
    for (what, latencies) in [("during snapshots", &beside), ("without snapshots", &apart)] {
        let at = |quantile| latencies.quantile_ms(quantile);
        findings.figure(
            format!("{RATE} reports/s, {what}"),
            format!(
                "p50 {:.1}, p99 {:.1}, p99.9 {:.1} ms of {}",
                at(0.5),
                at(0.99),
                at(0.999),
                latencies.count()
            ),
        );
    }
    if applies < ONE_OF {
        findings.inconclusive(format!(
            "only {applies} entries were applied during snapshots: too few for p99.9"
        ));
    }
    findings.require(held_up * ONE_OF <= applies, "size", || {
        format!(
            "{held_up} of {applies} entries took longer than {MAX_DELAY:?} during a snapshot, the limit is one of {ONE_OF}"
        )
    });
    findings.checked(
        "size",
        format!(
            "of {applies} entries during {} snapshots, {held_up} took longer than {MAX_DELAY:?}",
            built.len()
        ),
    );
    Ok(findings)
}

/// Sends reports at a steady rate. Returns when each should have been sent, and its latency since
/// then.
async fn load(test_cluster: &TestCluster, sizes: &Sizes) -> Vec<(SystemTime, Duration)> {
    let operation = ReportOne {
        connections: test_cluster.connections(),
        circuits: sizes.circuits,
    };
    let seen = Arc::new(Mutex::new(Vec::new()));
    let (begin, wall) = (Instant::now(), SystemTime::now());
    let mut tasks = tokio::task::JoinSet::new();
    for turn in 0.. {
        let after = Duration::from_secs_f64(f64::from(turn) / RATE);
        if after > HOW_LONG {
            break;
        }
        tokio::time::sleep_until(begin + after).await;
        let (operation, seen) = (operation.clone(), seen.clone());
        tasks.spawn(async move {
            if operation.run(turn as usize, 0).await.is_ok() {
                seen.lock().push((wall + after, (begin + after).elapsed()));
            }
        });
        while tasks.try_join_next().is_some() {}
    }
    tasks.join_all().await;
    Arc::try_unwrap(seen).map(Mutex::into_inner).unwrap_or_default()
}

fn read(line: &str) -> Option<Built> {
    let line: Line = serde_json::from_str(line).ok()?;
    if line.message != "wrote a snapshot" {
        return None;
    }
    let ended: prost_types::Timestamp = line.timestamp.parse().ok()?;
    Some(Built {
        bytes: line.bytes?,
        took: Duration::from_millis(line.took_ms?),
        ended: ended.try_into().ok()?,
        applies: line.applies?,
        held_up: line.applies_held_up?,
        slowest_apply: Duration::from_micros(line.slowest_apply_us?),
    })
}

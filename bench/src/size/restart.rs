//! Measures how long a killed node needs until it serves clients again, and how much memory it
//! uses.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use brama_harness::findings::Findings;
use brama_harness::process_stats;
use brama_proto::v1;
use brama_proto::v1::circuits_client::CircuitsClient;
use brama_proto::v1::consistency::Level;
use tokio::time::Instant;

use super::test_cluster::{TestCluster, name};
use super::{Sizes, check_node, shown};
use crate::connect;
use crate::load;
use crate::operations;

/// The maximum duration of a restart.
const RESTART: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(60);
/// When the memory is measured: this long after the node has caught up, and this long after that.
const MEASUREMENTS: [Duration; 2] = [Duration::from_secs(3), Duration::from_secs(12)];
/// The default of `raft.snapshot_every`.
const SNAPSHOT_EVERY: u64 = 50_000;

/// Measures restarts from a snapshot, and from a snapshot with the longest possible log after it.
pub(super) async fn measure_all(sizes: &Sizes, data: &Path) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    let test_cluster = TestCluster::start(data, Vec::new()).await?;
    test_cluster.register(0..sizes.circuits).await?;
    test_cluster.report(0..sizes.circuits).await?;
    test_cluster
        .open_sessions(0..sizes.sessions, sizes.circuits)
        .await?;
    test_cluster.settle().await?;
    entries_until(&test_cluster, |status| status.snapshot_index > 0).await?;
    test_cluster.settle().await?;
    findings.merge(measure(&test_cluster, "from a snapshot").await?);
    // Reports to each circuit twice, so that a node that keeps a copy of the state would use twice
    // the memory.
    for _ in 0..2 {
        test_cluster.report(0..sizes.circuits).await?;
    }
    test_cluster.settle().await?;
    findings.merge(
        measure(
            &test_cluster,
            "from a snapshot and a log that changes each circuit",
        )
        .await?,
    );
    let enough = SNAPSHOT_EVERY * 19 / 20;
    entries_until(&test_cluster, |status| {
        status.applied_index >= status.snapshot_index + enough
    })
    .await?;
    test_cluster.settle().await?;
    findings.merge(measure(&test_cluster, "from a snapshot and a long log").await?);
    Ok(findings)
}

/// Restarts a follower, and waits until it answers a local read, which it does after its recovery.
pub(super) async fn measure(test_cluster: &TestCluster, how: &str) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    let position = test_cluster.follower().await?;
    let before = test_cluster.status(position).await?;
    let node = &test_cluster.cluster.nodes()[position];
    node.kill().await?;
    let began = Instant::now();
    node.start()?;
    while !serves(test_cluster, position).await? {
        if began.elapsed() > TIMEOUT {
            bail!(
                "a node does not answer {TIMEOUT:?} after its start\n{}",
                node.log_tail(10)
            );
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let took = began.elapsed();
    test_cluster.settle().await?;
    let after = test_cluster.status(position).await?;
    findings.merge(held(test_cluster, position, how).await?);
    let tail = before.applied_index - before.snapshot_index.min(before.applied_index);
    findings.figure(
        format!("restart {how}"),
        format!(
            "{took:.2?} ({} circuits, {} sessions, {tail} entries)",
            after.circuits, after.sessions
        ),
    );
    findings.require(took <= RESTART, "size", || {
        format!("a restart {how} took {took:?}, the limit is {RESTART:?}")
    });
    findings.require(
        (after.circuits, after.sessions) == (before.circuits, before.sessions),
        "size",
        || {
            format!(
                "after a restart {how} the node has {} circuits and {} sessions",
                after.circuits, after.sessions
            )
        },
    );
    Ok(findings)
}

/// Measures the memory of the restarted process, and its peak since the start, which includes
/// reading the snapshot and catching up.
async fn held(test_cluster: &TestCluster, position: usize, how: &str) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    let pid = test_cluster.cluster.nodes()[position]
        .pid()
        .context("the restarted node does not run")?;
    let mut figures = Vec::new();
    for later in MEASUREMENTS {
        tokio::time::sleep(later).await;
        let now = process_stats::resident_bytes(&[pid])
            .first()
            .copied()
            .unwrap_or(0);
        figures.push(shown(now as f64));
    }
    let peak = process_stats::peak_bytes(&[pid]).first().copied().unwrap_or(0);
    findings.figure(format!("memory after a restart {how}"), figures.join(", then "));
    check_node(
        &mut findings,
        "... peak",
        &format!(" after a restart {how}"),
        peak,
    );
    Ok(findings)
}

async fn serves(test_cluster: &TestCluster, position: usize) -> anyhow::Result<bool> {
    let mut client = CircuitsClient::new(connect::lazy(test_cluster.cluster.addresses()[position])?);
    let mut request = tonic::Request::new(v1::StatusRequest {
        name: Some(name(0)),
        consistency: Some(v1::Consistency {
            level: Some(Level::Local(true)),
        }),
    });
    request.set_timeout(TIMEOUT);
    Ok(client.status(request).await.is_ok())
}

/// Writes entries as fast as possible until the status of a follower matches.
async fn entries_until(
    test_cluster: &TestCluster,
    done: impl Fn(&v1::ClusterStatusResponse) -> bool,
) -> anyhow::Result<()> {
    test_cluster.register_for_load().await?;
    // On a busy machine fifty thousand entries take a while.
    for _ in 0..200 {
        if done(&test_cluster.status(test_cluster.follower().await?).await?) {
            return Ok(());
        }
        let operation = operations::Failure {
            connections: test_cluster.connections(),
            circuits: 1,
        };
        load::closed(operation, 24, Duration::from_secs(2), &[]).await;
    }
    bail!("the log did not become long enough")
}

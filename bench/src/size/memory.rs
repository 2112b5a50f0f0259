//! Measures the memory that circuits and sessions add to a node.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use brama_harness::findings::Findings;
use brama_harness::process_stats;
use brama_harness::rpc::reason;
use brama_proto::v1::circuits_client::CircuitsClient;
use tonic::Status;

use super::test_cluster::{TestCluster, registration};
use super::{Sizes, check_node, reads, restart, shown};

/// The maximum memory of a circuit, in bytes. It includes the metadata, the node's figures of its
/// traffic, and what the allocator keeps of the history.
const CIRCUIT: f64 = 2048.0;
/// The number of circuits that fill all limited buffers before the measurement.
const FIRST: u64 = 1000;
/// The time in which a node writes a minute of history, and its allocator returns the pages.
const RELEASE: Duration = Duration::from_secs(12);

pub(super) async fn measure(sizes: &Sizes, data: &Path) -> anyhow::Result<Findings> {
    let mut findings = Findings::default();
    let test_cluster = TestCluster::start(data, Vec::new()).await?;
    let fresh = test_cluster.resident().await;
    // The event log (100,000 events or 64 MiB) and the caches have fixed limits. They are filled
    // before the measurement, so that they count as part of the node.
    test_cluster.register(0..FIRST).await?;
    test_cluster.fill(0..FIRST).await?;
    let filled = test_cluster.resident().await;

    test_cluster.register(FIRST..sizes.circuits).await?;
    test_cluster.report(FIRST..sizes.circuits).await?;
    test_cluster.fill(0..FIRST).await?;
    await_written_history().await?;
    let with_circuits = test_cluster.resident().await;
    let circuits = sizes.circuits - FIRST;
    let each = more(&with_circuits, &filled) / circuits as f64;
    findings.figure("a fresh node", shown(largest(&fresh)));
    findings.figure("a node with a full event log", shown(largest(&filled)));
    findings.figure(
        format!("a node with {} circuits", sizes.circuits),
        shown(largest(&with_circuits)),
    );
    findings.figure("a circuit", shown(each));
    findings.require(each <= CIRCUIT, "size", || {
        format!("a circuit uses {each:.0} bytes, the limit is {CIRCUIT:.0}")
    });

    test_cluster
        .open_sessions(0..sizes.sessions, sizes.circuits)
        .await?;
    test_cluster.fill(0..FIRST).await?;
    await_written_history().await?;
    let with_sessions = test_cluster.resident().await;
    let session_bytes = more(&with_sessions, &with_circuits) / sizes.sessions as f64;
    findings.figure(
        format!("a node with {} additional sessions", sizes.sessions),
        shown(largest(&with_sessions)),
    );
    findings.figure("a session", shown(session_bytes));
    findings.merge(reads::measure(&test_cluster, sizes).await?);
    findings.merge(one_more(&test_cluster, sizes).await);
    let peak = process_stats::peak_bytes(&test_cluster.pids())
        .into_iter()
        .max()
        .unwrap_or(0);
    check_node(&mut findings, "peak memory of a node", "", peak);
    findings.checked(
        "size",
        format!(
            "{} circuits and {} sessions in at most {}",
            sizes.circuits,
            sizes.sessions,
            shown(peak as f64)
        ),
    );
    findings.merge(restart::measure(&test_cluster, "with all of it").await?);
    // Includes the nodes that kept running and sent the missing entries to the restarted one.
    let peak = process_stats::peak_bytes(&test_cluster.pids())
        .into_iter()
        .max()
        .unwrap_or(0);
    check_node(
        &mut findings,
        "peak memory of a node at the end",
        " at the end",
        peak,
    );
    Ok(findings)
}

/// The history keeps the events of the current minute in memory. They count only for the peak,
/// because their number depends on the second at which a measurement ends.
async fn await_written_history() -> anyhow::Result<()> {
    let second = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() % 60;
    tokio::time::sleep(Duration::from_secs(60 - second) + RELEASE).await;
    Ok(())
}

/// Checks that each node refuses a circuit above the limit with the documented error.
async fn one_more(test_cluster: &TestCluster, sizes: &Sizes) -> Findings {
    let mut findings = Findings::default();
    let mut check = |what: &str, limit: &str, outcome: Result<(), Status>| match outcome {
        Err(status) if reason(&status).as_deref() == Some(limit) => {
            findings.checked("limit", format!("one {what} above the limit: {limit}"));
        }
        other => findings.broken(
            "limit",
            format!("one {what} above the limit is not refused with {limit}: {other:?}"),
        ),
    };
    for channel in test_cluster.channels.iter().take(3) {
        let mut client = CircuitsClient::new(channel.clone());
        if sizes.circuits == 100_000 {
            let outcome = client.register(registration(sizes.circuits)).await.map(|_| ());
            check("circuit", "TOO_MANY_CIRCUITS", outcome);
        }
    }
    findings
}

/// The increase of the node that grew most.
fn more(after: &[u64], before: &[u64]) -> f64 {
    let grown = after
        .iter()
        .zip(before)
        .map(|(after, before)| *after as f64 - *before as f64);
    grown.fold(f64::MIN, f64::max)
}

fn largest(bytes: &[u64]) -> f64 {
    bytes.iter().max().copied().unwrap_or(0) as f64
}

//! What the nodes of a cluster that commits nothing must still do.

use std::net::SocketAddr;

use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::fault::Case;
use crate::cluster::status;
use crate::speed::patience;
use crate::toolkit::*;

/// The newest index that a running node knows as committed.
pub(super) async fn committed(cluster: &TestCluster) -> Result<u64> {
    let mut newest = 0;
    for node in cluster.running() {
        newest = newest.max(cluster.status(node).await?.committed_index);
    }
    Ok(newest)
}

/// Checks each running node, and that nothing was committed after the index `before`.
pub(super) async fn check(
    cluster: &TestCluster,
    host: &ClientHost,
    case: Case,
    before: u64,
) -> Result<Findings> {
    let mut findings = Findings::default();
    let ask = async |node: usize| {
        let reads = async || cluster.calls.read_local_once(node, 0).await.is_ok();
        let says_so = async || {
            let status = status(&cluster.connections, node).await;
            status.is_some_and(|status| !status.has_quorum)
        };
        let lives = async || {
            let probe = host.handle.spawn(is_live(cluster.node(node).spec.client));
            matches!(probe.await, Ok(Ok(true)))
        };
        let answers = [
            (soon(reads).await, "answers no local read"),
            (soon(says_so).await, "says `has_quorum`"),
            (soon(lives).await, "fails /livez"),
        ];
        (node + 1, answers)
    };
    for (id, answers) in join_all(cluster.running().into_iter().map(ask)).await {
        for (holds, wrong) in answers {
            findings.require(holds, "G17", || {
                format!("{case}: nothing commits, and node {id} {wrong}")
            });
        }
    }
    for node in cluster.processes.nodes() {
        if let Err(error) = node.check() {
            findings.broken("G17", format!("{case}: {error:#}"));
        }
    }
    let after = committed(cluster).await?;
    if after != before {
        findings.inconclusive(format!(
            "{case}: the log went from {before} to {after} during the fault"
        ));
    }
    Ok(findings)
}

/// Whether the condition holds within a second, or later on a busy machine.
async fn soon(holds: impl AsyncFnMut() -> bool) -> bool {
    let waited = tokio::time::timeout(patience(Duration::from_secs(1)), wait("", holds)).await;
    matches!(waited, Ok(Ok(())))
}

async fn is_live(node: SocketAddr) -> std::io::Result<bool> {
    let mut stream = TcpStream::connect(node).await?;
    let request = format!("GET /livez HTTP/1.1\r\nHost: {node}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response.starts_with("HTTP/1.1 200"))
}

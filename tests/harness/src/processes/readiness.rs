//! The state of a cluster, from the statuses of its nodes.

use std::time::Duration;

use anyhow::bail;
use brama_proto::v1;
use brama_proto::v1::cluster_client::ClusterClient;
use tokio::time::Instant;
use tonic::Request;
use tonic::transport::Channel;

use super::Node;

/// A node answers a status request from local data, so a node that takes longer has a problem.
const STATUS_TIMEOUT: Duration = Duration::from_millis(300);
/// The timeout while nodes start, which keeps their machine busy.
const STARTING_TIMEOUT: Duration = Duration::from_secs(3);
/// The answer may take this much longer than the node.
const GRACE: Duration = Duration::from_millis(100);
/// How often the nodes of a starting cluster are asked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The status of a node; `None` if it does not answer.
pub async fn status(node: &Channel) -> Option<v1::ClusterStatusResponse> {
    status_within(node, STATUS_TIMEOUT).await
}

async fn status_within(node: &Channel, timeout: Duration) -> Option<v1::ClusterStatusResponse> {
    let mut request = Request::new(v1::ClusterStatusRequest {});
    request.set_timeout(timeout);
    let mut client = ClusterClient::new(node.clone());
    let answer = tokio::time::timeout(timeout + GRACE, client.status(request));
    Some(answer.await.ok()?.ok()?.into_inner())
}

/// The position of the leader in the newest term; `None` if no node leads.
pub fn leader(statuses: &[Option<v1::ClusterStatusResponse>]) -> Option<usize> {
    let leading = statuses.iter().enumerate().filter_map(|(position, status)| {
        let status = status.as_ref()?;
        (status.role() == v1::Role::Leader && status.has_quorum).then_some((status.term, position))
    });
    leading.max().map(|(_, position)| position)
}

/// Waits until all running nodes follow the same leader and have applied everything that it had
/// committed. `channels` are connections to the nodes, in the same order.
///
/// # Errors
/// If that takes too long, or a node ends: see [`Node::check`].
pub async fn wait_until_ready(nodes: &[Node], channels: &[Channel], within: Duration) -> anyhow::Result<()> {
    let deadline = Instant::now() + within;
    loop {
        let running = nodes.iter().zip(channels).filter(|(node, _)| node.is_up());
        let statuses = running.map(|(_, channel)| status_within(channel, STARTING_TIMEOUT));
        let statuses = futures::future::join_all(statuses).await;
        let statuses: Option<Vec<_>> = statuses.into_iter().collect();
        if statuses.is_some_and(|statuses| follow_one_leader(&statuses)) {
            return Ok(());
        }
        for node in nodes {
            node.check()?;
        }
        if Instant::now() > deadline {
            let logs: String = nodes.iter().map(Node::titled_log_tail).collect();
            bail!("the cluster is not ready after {within:?}\n{logs}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn follow_one_leader(statuses: &[v1::ClusterStatusResponse]) -> bool {
    let Some(leader) = statuses.iter().find(|status| status.role() == v1::Role::Leader) else {
        return false;
    };
    let id = leader.header.as_ref().map(|header| header.node_id);
    statuses.iter().all(|status| {
        status.has_quorum
            && status.leader_id == id
            && !status
                .header
                .as_ref()
                .is_none_or(|header| header.cluster_id.is_empty())
            && status.applied_index >= leader.committed_index
    })
}

//! Looks for running members of a cluster that an operator wants to replace, so that a restore does
//! not create a second cluster beside a working one.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::net::TcpStream;

use super::survey::Survey;
use crate::environment::Environment;
use crate::network::handshake::handshake;
use crate::network::peers::Peers;
use crate::storage::data_dir::StoppedNode;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// If a majority of a cluster runs at these peer addresses, or at those that their nodes know: that
/// fact, and what to do with the node `node_id` instead of a restore.
pub async fn serving_majority(
    node_id: u64,
    addresses: Vec<String>,
    environment: Arc<dyn Environment>,
) -> Option<String> {
    let peers = Peers::new(node_id, None, environment);
    let survey = Survey::of(&peers, addresses, &Default::default()).await;
    survey.serving_majority(node_id)
}

/// The ids and peer addresses of the members of this node's cluster that may be running.
///
/// A process that accepts a connection and does not say who it is counts, too: it may be paused,
/// or need other certificates than those of `environment`.
pub async fn running_members(node: &StoppedNode, environment: Arc<dyn Environment>) -> Vec<(u64, String)> {
    let peers = &Peers::new(node.node_id, None, environment);
    let checks = node.members.iter().map(|(id, address)| async move {
        tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address))
            .await
            .ok()?
            .ok()?;
        let is_other = handshake(peers, address)
            .await
            .is_ok_and(|peer| peer.cluster != Some(node.cluster_id));
        (!is_other).then(|| (*id, address.clone()))
    });
    join_all(checks).await.into_iter().flatten().collect()
}

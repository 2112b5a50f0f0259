//! Updates for the runner: messages of the other processes, and changes of the leader.

use std::time::Duration;

use brama_proto::v1;
use brama_proto::v1::cluster_client::ClusterClient;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tonic::transport::{Channel, Endpoint};

use crate::messages::{CircuitEvent, ReplicaMessage};
use crate::processes::MessageReader;

/// How often the nodes are asked for their role.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A killed node refuses connections at once, so only a busy machine needs this time.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Nodes, fleets and replicas are numbered from 0.
pub(crate) enum Update {
    /// The subscriber of this node received an event.
    Event(usize, CircuitEvent),
    /// A replica has sent a message.
    Replica {
        fleet: usize,
        replica: usize,
        message: ReplicaMessage,
    },
    /// The leader changed.
    Leader(Option<usize>),
    /// The scenario cannot continue.
    Error(String),
}

/// Forwards the messages of a process.
pub(crate) async fn forward<T: DeserializeOwned>(
    mut messages: MessageReader,
    updates: mpsc::Sender<Update>,
    to_update: impl Fn(T) -> Update + Send,
) {
    loop {
        let update = match messages.next().await {
            Ok(Some(message)) => to_update(message),
            Ok(None) => return,
            Err(error) => Update::Error(format!("{error:#}")),
        };
        if updates.send(update).await.is_err() {
            return;
        }
    }
}

/// Sends an update whenever the leader changes.
pub(crate) async fn watch_leader(endpoints: Vec<String>, updates: mpsc::Sender<Update>) {
    let channel = |endpoint: String| {
        let endpoint = Endpoint::from_shared(format!("http://{endpoint}")).ok()?;
        Some(endpoint.connect_timeout(STATUS_TIMEOUT).connect_lazy())
    };
    let channels: Vec<Channel> = endpoints.into_iter().filter_map(channel).collect();
    let mut known: Option<usize> = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // While the leader stays, the other nodes need no requests.
        if let Some(leader) = known
            && leader_term(channels[leader].clone()).await.is_some()
        {
            continue;
        }
        let terms = futures::future::join_all(channels.iter().cloned().map(leader_term)).await;
        // An old leader may not know yet that it was replaced, so the highest term counts.
        let leaders = terms
            .iter()
            .enumerate()
            .filter_map(|(node, term)| term.map(|term| (term, node)));
        let leader = leaders.max().map(|(_, node)| node);
        if leader != known {
            known = leader;
            if updates.send(Update::Leader(leader)).await.is_err() {
                return;
            }
        }
    }
}

/// The term of a node; `None` if it is not the leader or does not respond in time.
async fn leader_term(channel: Channel) -> Option<u64> {
    let mut cluster = ClusterClient::new(channel);
    let response = tokio::time::timeout(STATUS_TIMEOUT, cluster.status(v1::ClusterStatusRequest {}))
        .await
        .ok()?
        .ok()?;
    let status = response.into_inner();
    (status.role() == v1::Role::Leader).then_some(status.term)
}

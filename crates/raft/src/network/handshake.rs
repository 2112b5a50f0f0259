//! Asks the node at an address for its identity.

use std::collections::BTreeMap;
use std::time::Duration;

use brama_core::command::ClusterId;
use brama_core::{ClusterTime, FeatureLevel};
use brama_proto::internal as pb;
use brama_proto::internal::peer_client::PeerClient;
use tonic::transport::Channel;

use crate::network::peers::Peers;
use crate::types::{Incarnation, Member};

const TIMEOUT: Duration = Duration::from_secs(1);

/// What a node says about itself.
pub(crate) struct PeerInfo {
    pub(crate) node_id: u64,
    pub(crate) incarnation: Incarnation,
    /// `None` if it belongs to no cluster yet.
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) client_address: String,
    pub(crate) newest_feature_level: FeatureLevel,
    /// Random id of the process.
    pub(crate) process_id: Option<u128>,
    /// The members of its cluster, or of the one that it would create.
    pub(crate) members: BTreeMap<u64, String>,
    /// The data directories of the members of its cluster.
    pub(crate) incarnations: Vec<Incarnation>,
    /// It creates a cluster from a restored state.
    pub(crate) is_restored: bool,
    /// The members without a vote.
    pub(crate) learners: Vec<u64>,
    pub(crate) has_majority: Option<bool>,
    /// Peer addresses that it knows apart from `members`.
    pub(crate) known_addresses: Vec<String>,
    /// Why no empty cluster may be created.
    pub(crate) objection: Option<pb::Objection>,
    /// The wall clock of the node.
    pub(crate) wall_time: Option<ClusterTime>,
}

impl PeerInfo {
    /// Whether it belongs to a cluster that was created.
    pub(crate) fn has_data(&self) -> bool {
        self.cluster.is_some() && !self.is_restored
    }

    /// Whether this is `member` with this id.
    pub(crate) fn is(&self, id: u64, member: &Member) -> bool {
        self.node_id == id && self.incarnation == member.incarnation
    }
}

/// Asks the node that listens at `address`.
///
/// # Errors
/// Why no response arrived.
pub(crate) async fn handshake(peers: &Peers, address: &str) -> Result<PeerInfo, String> {
    introduce(peers, address, pb::HelloRequest::default()).await
}

/// As [`handshake`], for a node that looks for its cluster: see [`crate::context::introductions`].
pub(crate) async fn introduce(
    peers: &Peers,
    address: &str,
    hello: pb::HelloRequest,
) -> Result<PeerInfo, String> {
    let mut client = peers
        .unverified_client(address)
        .map_err(|error| format!("{address} is no valid address: {error}"))?;
    request_info(&mut client, hello)
        .await
        .map_err(|error| format!("{address} does not respond: {error}"))
}

async fn request_info(client: &mut PeerClient<Channel>, hello: pb::HelloRequest) -> Result<PeerInfo, String> {
    let response = tokio::time::timeout(TIMEOUT, client.hello(hello))
        .await
        .map_err(|_| format!("no response within {TIMEOUT:?}"))?
        .map_err(|status| match brama_proto::transport::needs_encryption(&status) {
            true => {
                "it requires TLS: this node needs a certificate (`brama cert node`) and [security]".to_owned()
            }
            false => status.message().to_owned(),
        })?
        .into_inner();
    let id = |bytes: &[u8]| <[u8; 16]>::try_from(bytes).map(u128::from_be_bytes);
    let incarnation = id(&response.incarnation).map_err(|_| "its incarnation is missing".to_owned())?;
    Ok(PeerInfo {
        node_id: response.node_id,
        incarnation: Incarnation(incarnation),
        cluster: id(&response.cluster_id).ok().map(ClusterId),
        client_address: response.client_address,
        newest_feature_level: FeatureLevel::from_number(response.newest_feature_level),
        process_id: id(&response.process_id).ok(),
        is_restored: response.is_restored,
        learners: (response.members.iter())
            .filter_map(|member| member.is_learner.then_some(member.node_id))
            .collect(),
        has_majority: response.has_majority,
        known_addresses: response.known_addresses,
        objection: response.objection,
        wall_time: response.wall_time_us.map(ClusterTime::from_micros),
        incarnations: response
            .members
            .iter()
            .flat_map(|member| id(&member.incarnation))
            .map(Incarnation)
            .collect(),
        members: response
            .members
            .into_iter()
            .map(|member| (member.node_id, member.peer_address))
            .collect(),
    })
}

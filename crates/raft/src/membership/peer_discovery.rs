//! Checks which node responds at each member's address, and finds members that have moved.
//!
//! The membership in the log contains an address for each member. Every node regularly asks for the
//! identity of the node there:
//!
//! - **A member that has moved** is searched at the addresses in this node's configuration
//!   (`cluster.members` or `cluster.join`). So a cluster whose nodes have all moved still elects a
//!   leader, which can write the new addresses (`brama cluster add-learner`). Members are
//!   identified by their incarnation, so another node at the address is never mistaken for one.
//! - **Another node** at a member's address is logged.
//! - **Another cluster** that serves at these addresses has probably replaced that of this node.
//! - **A second process with this node's data.** If another process responds at this node's address
//!   with the same incarnation, one of the two uses a copy of the data directory. Both could vote,
//!   so the one that other nodes do not reach ends.
//!
//! The regular requests also keep a connection to each member open, which saves time in an
//! election.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::Instant;

use brama_proto::internal as pb;

use crate::consensus::quorum::Quorum;
use crate::context::NodeContext;
use crate::network::handshake::{PeerInfo, handshake};
use crate::network::peer_log::Subject;
use crate::options::Origin;
use crate::storage::state_store::RaftHandle;
use crate::types::{Member, StoredMembership};

/// How often all members are checked.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// How often, while a member is missing that may have moved.
const SEARCH_EVERY: Duration = Duration::from_secs(1);
/// How soon a new membership is noticed.
const POLL_EVERY: Duration = Duration::from_millis(250);

pub(crate) struct PeerDiscovery {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) quorum: Quorum,
}

impl PeerDiscovery {
    /// Runs until the node stops.
    pub(crate) async fn run(self) {
        let mut checked = StoredMembership::default();
        let mut next = Instant::now();
        loop {
            let membership = newest_membership(&self.node.raft);
            if membership != checked {
                // It may contain new addresses.
                self.node.peers.forget_routes();
            }
            if membership != checked || Instant::now() >= next {
                let check = self.check_all(&membership);
                let Some(all_found) = self.node.stop.run_until_cancelled(check).await else {
                    return;
                };
                next = Instant::now() + if all_found { CHECK_EVERY } else { SEARCH_EVERY };
                checked = membership;
            }
            tokio::select! {
                () = self.node.stop.cancelled() => return,
                () = tokio::time::sleep(POLL_EVERY) => {}
            }
        }
    }

    /// Returns false if a member is missing that may be at another address.
    async fn check_all(&self, membership: &StoredMembership) -> bool {
        let members = membership.membership().nodes();
        if self.quorum.has_it() && self.node.peers.log.clear(self.node.id(), Subject::OldData) {
            *self.node.obstacle.lock() = None;
        }
        let checks = members.map(|(id, member)| async move {
            if *id == self.node.id() {
                self.check_self(member).await;
                true
            } else {
                self.find(*id, member).await
            }
        });
        join_all(checks).await.into_iter().all(|found| found)
    }

    async fn find(&self, id: u64, member: &Member) -> bool {
        let address = &member.peer_address;
        let (peers, log) = (&self.node.peers, &self.node.peers.log);
        let is_member = |peer: &PeerInfo| peer.is(id, member);
        let response = handshake(peers, address).await;
        if response.as_ref().is_ok_and(is_member) {
            peers.route(id, address);
            log.clear(id, Subject::OtherNode);
            if log.clear(id, Subject::Moved) {
                tracing::info!("node {id} responds at {address} again, its address in the membership");
            }
            return true;
        }
        let configured = self.configured_addresses(id);
        let others = configured.iter().filter(|other| *other != address);
        let mut may_have_moved = false;
        for other in others {
            may_have_moved = true;
            if handshake(peers, other).await.as_ref().is_ok_and(is_member) {
                peers.route(id, other);
                if log.is_new(id, Subject::Moved, other) {
                    tracing::warn!(
                        "node {id} is not at {address}, its address in the membership, but at {other}, its address in this node's \
                         configuration; using that one. Update the membership with `brama cluster add-learner {id} {other} {}` (the \
                         last address is the one for clients)",
                        member.client_address
                    );
                }
                return true;
            }
        }
        if let Ok(other) = response
            && !self.is_replaced_by(&other)
        {
            let cluster = other
                .cluster
                .map_or_else(|| "no cluster".to_owned(), |cluster| format!("cluster {cluster}"));
            let identity = format!("node {} of {cluster}", other.node_id);
            if log.is_new(id, Subject::OtherNode, &identity) {
                tracing::warn!(
                    "another node ({identity}) responds at {address}, the address of node {id}, and is ignored: start node {id} there \
                     with its own data directory, or correct its address (`brama cluster add-learner {id} ..`)"
                );
            }
        }
        !may_have_moved
    }

    /// Whether this node has no majority, and `other` serves in another cluster. Advises once then.
    fn is_replaced_by(&self, other: &PeerInfo) -> bool {
        let (Some(old), Some(new)) = (self.node.peers.cluster(), other.cluster) else {
            return false;
        };
        if old == new || self.quorum.has_it() || !other.has_majority.unwrap_or(other.has_data()) {
            return false;
        }
        let me = self.node.id();
        if self.node.peers.log.is_new(me, Subject::OldData, &new.to_string()) {
            let advice = format!(
                "this node has the data of cluster {old}, but cluster {new} serves at the addresses of its members. If `brama audit` \
                 there shows a restore or a recovery, this node is left over: stop it, set its data directory aside, and add it to \
                 that cluster under a new id (docs/operate/upgrade.md)"
            );
            tracing::error!("{advice}");
            *self.node.obstacle.lock() = Some(advice);
        }
        true
    }

    /// Addresses in this node's configuration where the member may be.
    fn configured_addresses(&self, id: u64) -> Vec<String> {
        match &self.node.options.origin {
            Origin::Bootstrap { members, .. } => {
                let listed = members.iter().filter(|(listed, _)| *listed == id);
                listed.map(|(_, address)| address.clone()).collect()
            }
            Origin::Join { seeds } => seeds.clone(),
        }
    }

    async fn check_self(&self, member: &Member) {
        let options = &self.node.options;
        let me = self.node.id();
        let Member {
            peer_address,
            client_address,
            ..
        } = member;
        if (peer_address, client_address) == (&options.peer_address, &options.client_address) {
            self.node.peers.log.clear(me, Subject::Moved);
        } else {
            let known = format!("{peer_address} for nodes and {client_address} for clients");
            if self.node.peers.log.is_new(me, Subject::Moved, &known) {
                tracing::warn!(
                    "this node's addresses in its configuration ({} for nodes and {} for clients) differ from those in the membership \
                     ({known}). If the node has moved, run `brama cluster add-learner {me} {0} {1}`; otherwise correct \
                     node.peer_address and node.client_address",
                    options.peer_address,
                    options.client_address
                );
            }
        }
        // A node does not have to be reachable from its own machine.
        let Ok(other) = handshake(&self.node.peers, peer_address).await else {
            return;
        };
        let is_copy = other.node_id == me && other.incarnation == self.node.incarnation;
        if is_copy
            && other
                .process_id
                .is_some_and(|process| process != self.node.process_id)
        {
            self.node.fail(format!(
                "node {me} already runs at {peer_address}, with the same identity: one of the two data directories is a copy of the \
                 other, and two nodes that use them could vote twice. This process ends; its data is in {}. To move the node here, stop \
                 the other process first, and copy its data directory again. To add another node, give it an empty data directory, its \
                 own node.id, and cluster.join",
                options.data_dir.display()
            ));
        }
    }
}

/// The newest membership in this node's log, applied or not.
fn newest_membership(raft: &RaftHandle) -> StoredMembership {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    (*metrics.membership_config).clone()
}

/// The members of this node's cluster, or those in its configuration if it belongs to none. Also
/// returns whether it belongs to one.
pub(crate) fn listed_members(node: &NodeContext) -> (Vec<pb::ListedMember>, bool) {
    let membership = newest_membership(&node.raft);
    let member = |node_id, peer_address: &String, incarnation: &[u8]| pb::ListedMember {
        node_id,
        peer_address: peer_address.clone(),
        incarnation: incarnation.to_vec().into(),
        is_learner: membership
            .membership()
            .non_write_voter_ids()
            .any(|id| id == node_id),
    };
    let members = membership.membership().nodes();
    let members: Vec<_> = members
        .map(|(id, of)| member(*id, &of.peer_address, &of.incarnation.0.to_be_bytes()))
        .collect();
    let has_cluster = !members.is_empty();
    let members = match &node.options.origin {
        Origin::Bootstrap { members: listed, .. } if !has_cluster => listed
            .iter()
            .map(|(id, address)| member(*id, address, &[]))
            .collect(),
        _ => members,
    };
    (members, has_cluster)
}

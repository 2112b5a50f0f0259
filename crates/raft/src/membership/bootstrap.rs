//! Makes a node with a new data directory part of a cluster. The node creates, restores or joins
//! one.
//!
//! **Creating a cluster.** All listed members start empty. The one with the lowest id asks the
//! others for their identities, and chooses a random cluster id. It then starts a log whose first
//! membership has each member with its incarnation, the random id of its data directory.
//!
//! Three checks keep this from going wrong:
//!
//! - With different lists of members, some nodes would create one cluster and some another. So the
//!   creator first compares its `cluster.members` with the list of each member. The other members
//!   compare theirs with that of the creator, and log why they wait.
//! - If another member already belongs to a cluster, then this node was a member too and has lost
//!   its data. The node fails then, because under its old id it could vote twice. While that member
//!   knows only the id of its cluster, the node waits: it can be a first member of a restored one.
//! - No empty cluster is created while one of the nodes has found backups or has a restored state:
//!   see [`crate::context::introductions`]. A restored node can be in no list, so the creator first
//!   gives it time to introduce itself.
//!
//! **Restoring a cluster.** A node with a restored state creates the cluster, whatever its id. It
//! begins with a snapshot instead of a log, and sends that to the others: see [`restore`].
//!
//! **Joining a cluster.** The node asks a running node to add it as a learner, until that succeeds.

mod latecomers;
mod problem;
mod restore;
mod roster;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use brama_core::command::ClusterId;
use brama_proto::internal as pb;
use tokio_stream::wrappers::ReceiverStream;

use self::problem::{Problem, ProblemLog};
pub(crate) use self::restore::NO_LEADER;
use super::changes::ClusterAdmin;
use super::survey::Survey;
use crate::context::NodeContext;
use crate::context::introductions::strongest;
use crate::network::handshake::{PeerInfo, introduce};
use crate::network::peers::ChannelKind;
use crate::options::Origin;
use crate::storage::data_dir::WriteError;
use crate::types::Member;

const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Pause after a rejection.
const REJECTED_PAUSE: Duration = Duration::from_secs(2);
/// Members that wait for the cluster to be created check the creator on each fifth attempt.
const CHECK_CREATOR_EVERY: u32 = 5;
/// Pause between two introductions of a restored node at one address.
const INTRODUCE_EVERY: Duration = Duration::from_millis(50);
/// How long the creator waits for such an introduction after its start.
const WAIT_FOR_INTRODUCTION: Duration = Duration::from_millis(500);
/// How long a cluster may take to add this node.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct Bootstrap {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) admin: Arc<ClusterAdmin>,
}

impl Bootstrap {
    /// Creates or joins a cluster, unless this node is a member of one. Returns when it is, or when
    /// the node stops.
    pub(crate) async fn run(self) {
        let work = async {
            if self.node.is_restored {
                self.restore_cluster().await;
            } else {
                self.repeat(|attempts| self.become_member(attempts)).await;
            }
            self.node.introductions.withdraw_objection();
        };
        self.node.stop.run_until_cancelled(work).await;
    }

    /// Repeats an attempt until it has a result, and logs why it has none.
    async fn repeat<T, F>(&self, mut attempt: impl FnMut(u32) -> F) -> T
    where
        F: Future<Output = Result<Option<T>, Problem>>,
    {
        let mut problems = ProblemLog::default();
        let mut attempts = 0_u32;
        loop {
            attempts = attempts.wrapping_add(1);
            let pause = match attempt(attempts).await {
                Ok(Some(result)) => {
                    *self.node.obstacle.lock() = None;
                    return result;
                }
                Ok(None) => RETRY_PAUSE,
                Err(problem) => {
                    problems.log(&problem);
                    *self.node.obstacle.lock() = problem.obstacle().map(str::to_owned);
                    match problem {
                        Problem::Rejected(_) => REJECTED_PAUSE,
                        Problem::Waiting(_) | Problem::Undecided(_) => RETRY_PAUSE,
                    }
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// One attempt of a node without a restored state. `None`: it is no member yet.
    async fn become_member(&self, attempts: u32) -> Result<Option<()>, Problem> {
        if self.node.raft.is_initialized().await.unwrap_or(true) {
            return Ok(Some(()));
        }
        let members = match &self.node.options.origin {
            Origin::Join { seeds } => return self.join(seeds).await.map(Some),
            Origin::Bootstrap { members, .. } => members,
        };
        // The tests of users start single nodes often, so those do not wait.
        if attempts == 1 && members.len() > 1 && self.is_creator(members) {
            tokio::time::sleep(WAIT_FOR_INTRODUCTION).await;
        }
        self.check_objections().await?;
        if self.is_creator(members) {
            return self.create_cluster(members).await.map(Some);
        }
        if attempts.is_multiple_of(CHECK_CREATOR_EVERY) {
            self.check_creator(members).await?;
        }
        Ok(None)
    }

    /// Passes an objection on to the other nodes, and waits. Backups do not matter while one of
    /// those has data: then this node is new in that cluster, or has lost its disk.
    async fn check_objections(&self) -> Result<(), Problem> {
        let Some(objection) = self.node.introductions.objection() else {
            return Ok(());
        };
        let survey = self.survey(self.node.options.origin.addresses()).await;
        if survey.peers().any(PeerInfo::has_data) {
            return Ok(());
        }
        let others = survey.peers().filter_map(|peer| peer.objection.clone());
        let objection = strongest(std::iter::once(objection).chain(others));
        objection.map_or(Ok(()), |objection| Err(Problem::of(&objection, self.node.id())))
    }

    async fn greet(&self, address: &str) -> Result<PeerInfo, String> {
        introduce(&self.node.peers, address, self.node.introductions.own()).await
    }

    /// The other nodes at these addresses, this node's callers, and all that they know.
    async fn survey(&self, mut addresses: Vec<String>) -> Survey {
        let introductions = &self.node.introductions;
        addresses.extend(introductions.addresses());
        let mut survey = Survey::of(&self.node.peers, addresses, &introductions.own()).await;
        survey
            .nodes
            .retain(|(_, peer)| peer.incarnation != self.node.incarnation);
        survey
    }

    /// The member with the lowest id creates the cluster.
    fn is_creator(&self, members: &[(u64, String)]) -> bool {
        members.iter().all(|(id, _)| *id >= self.node.id())
    }

    /// Checks that the creator lists the same members.
    async fn check_creator(&self, members: &[(u64, String)]) -> Result<(), Problem> {
        let Some((id, address)) = members.iter().min_by_key(|(id, _)| *id) else {
            return Ok(());
        };
        let waiting =
            |problem| Problem::Waiting(format!("waiting for node {id} to create the cluster: {problem}"));
        let creator = self.greet(address).await.map_err(waiting)?;
        self.check_lists(members, *id, address, &creator)
    }

    /// Checks that the node at a member's address is that member, and that it would be in the same
    /// cluster as this node.
    fn check_lists(
        &self,
        members: &[(u64, String)],
        id: u64,
        address: &str,
        peer: &PeerInfo,
    ) -> Result<(), Problem> {
        let me = self.node.id();
        if peer.node_id != id {
            return Err(Problem::Rejected(format!(
                "{address} is listed as member {id}, but is node {}: correct cluster.members or that node's node.id",
                peer.node_id
            )));
        }
        // A member of the peer's cluster is not one that a restored node still waits for.
        let objection = peer.objection.as_ref().filter(|objection| match peer.has_data() {
            true => objection.is_restoring && !peer.members.contains_key(&me),
            false => true,
        });
        if let Some(objection) = objection {
            return Err(Problem::of(objection, me));
        }
        // Nodes that join have no list.
        if peer.members.is_empty() {
            return Ok(());
        }
        let theirs = format_members(peer.members.iter());
        match peer.cluster.filter(|_| !peer.is_restored) {
            Some(_) if peer.members.contains_key(&me) => Ok(()),
            Some(cluster) => Err(Problem::Rejected(format!(
                "node {id} already belongs to cluster {cluster}, whose members {theirs} do not include node {me}. To add this node \
                 to that cluster, start it with cluster.join = [\"{address}\"] instead of cluster.members, under an id that was \
                 never used there"
            ))),
            None if members.len() == peer.members.len()
                && members.iter().all(|(id, _)| peer.members.contains_key(id)) =>
            {
                Ok(())
            }
            None => Err(Problem::Rejected(format!(
                "cluster.members differs: node {me} has {}, and node {id} has {theirs}. They would create two clusters: give all nodes \
                 the same list, and restart those whose list was changed",
                format_members(members.iter().map(|(id, address)| (id, address)))
            ))),
        }
    }

    /// Asks all members for their identities, and checks that each can begin a new cluster.
    async fn first_members(&self, members: &[(u64, String)]) -> Result<BTreeMap<u64, Member>, Problem> {
        let mut nodes = BTreeMap::new();
        for (id, address) in members {
            let (client_address, incarnation) = if *id == self.node.id() {
                (self.node.options.client_address.clone(), self.node.incarnation)
            } else {
                let peer = self
                    .greet(address)
                    .await
                    .map_err(|problem| Problem::Waiting(format!("waiting for member {id}: {problem}")))?;
                self.check_lists(members, *id, address, &peer)?;
                self.check_new(*id, &peer)?;
                (peer.client_address, peer.incarnation)
            };
            let member = Member {
                peer_address: address.clone(),
                client_address,
                incarnation,
            };
            nodes.insert(*id, member);
        }
        Ok(nodes)
    }

    /// Fails the node if a member has a cluster that does not know this data directory.
    fn check_new(&self, id: u64, peer: &PeerInfo) -> Result<(), Problem> {
        let Some(cluster) = peer.cluster else {
            return Ok(());
        };
        if peer.is_restored || peer.incarnations.contains(&self.node.incarnation) {
            return Err(Problem::Waiting(format!(
                "waiting for node {id} to create the cluster from its restored state"
            )));
        }
        if self.node.peers.cluster() == Some(cluster) {
            return Ok(());
        }
        // The first request of a restored node gives a member the id, and only its snapshot the
        // members.
        if peer.incarnations.is_empty() {
            return Err(Problem::Waiting(format!(
                "waiting for member {id} to get the state of cluster {cluster}. If no node has that state, stop node {id}, \
                 move its data directory away, and start it again"
            )));
        }
        let evidence = format!("member {id} already belongs to cluster {cluster}");
        self.node.fail(lost_data_advice(self.node.id(), &evidence));
        Err(Problem::Waiting(evidence))
    }

    async fn create_cluster(&self, members: &[(u64, String)]) -> Result<(), Problem> {
        let nodes = self.first_members(members).await?;
        if let Some(objection) = self.node.introductions.objection() {
            return Err(Problem::of(&objection, self.node.id()));
        }
        // The id is written first. If the process ends before the log begins, the next start uses
        // it again.
        let stored = self.node.peers.cluster();
        let cluster = stored.unwrap_or_else(|| ClusterId(rand::random()));
        self.adopt(cluster).await?;
        tracing::info!(%cluster, members = nodes.len(), "creating a new cluster");
        self.node
            .raft
            .initialize(nodes)
            .await
            .map_err(|error| Problem::Rejected(error.to_string()))
    }

    async fn adopt(&self, cluster: ClusterId) -> Result<(), Problem> {
        adopt_cluster(&self.node, cluster)
            .await
            .map_err(|error| Problem::Rejected(error.to_string()))
    }

    /// Tries one node after the other. Returns a rejection rather than a node that does not
    /// respond.
    async fn join(&self, seeds: &[String]) -> Result<(), Problem> {
        let mut problem = Problem::Waiting("cluster.join is empty".to_owned());
        for seed in seeds {
            match self.join_through(seed).await {
                Ok(()) => return Ok(()),
                Err(_) if problem.is_rejection() => {}
                Err(error) => problem = error,
            }
        }
        Err(problem)
    }

    async fn join_through(&self, seed: &str) -> Result<(), Problem> {
        let peer = self.greet(seed).await.map_err(Problem::Waiting)?;
        let Some(cluster) = peer.cluster.filter(|_| peer.has_data()) else {
            let own = self.node.introductions.objection();
            return Err(match strongest(own.into_iter().chain(peer.objection)) {
                Some(objection) => Problem::of(&objection, self.node.id()),
                None => Problem::Waiting(format!("{seed} belongs to no cluster yet")),
            });
        };
        // The id is stored for good, and a cluster without a majority may be about to be replaced.
        if peer.has_majority == Some(false) {
            return Err(Problem::Waiting(format!("{seed} knows no leader")));
        }
        self.adopt(cluster).await?;
        let member = Member {
            peer_address: seed.to_owned(),
            client_address: String::new(),
            incarnation: peer.incarnation,
        };
        let mut client = self
            .node
            .peers
            .client(peer.node_id, &member, ChannelKind::Forward)
            .map_err(|error| Problem::Rejected(format!("{seed} is no valid address: {error}")))?;
        let change = pb::MembershipChange {
            kind: pb::membership_change::Kind::AddLearner.into(),
            node_id: self.node.id(),
            peer_address: self.node.options.peer_address.clone(),
            client_address: self.node.options.client_address.clone(),
            token: 0,
        };
        let request = pb::forward_request::Request::Membership(change);
        let (sender, receiver) = tokio::sync::mpsc::channel(1);
        let sent = sender
            .send(pb::ForwardRequest {
                id: 1,
                request: Some(request),
            })
            .await;
        let waiting = |text: String| Problem::Waiting(format!("{seed} {text}"));
        sent.map_err(|_| waiting("cannot be asked".into()))?;
        let mut responses = client
            .forward(ReceiverStream::new(receiver))
            .await
            .map_err(|status| waiting(format!("does not accept the request: {}", status.message())))?
            .into_inner();
        let response = tokio::time::timeout(JOIN_TIMEOUT, responses.message())
            .await
            .map_err(|_| waiting(format!("did not respond within {JOIN_TIMEOUT:?}")))?
            .map_err(|status| waiting(format!("does not respond: {}", status.message())))?;
        match response.and_then(|response| response.response) {
            Some(pb::forward_response::Response::MembershipDone(_)) => Ok(()),
            Some(pb::forward_response::Response::Refused(refused)) => Err(Problem::Rejected(format!(
                "{seed} rejected the request: {}",
                refused.message
            ))),
            Some(pb::forward_response::Response::NotLeader(_)) => Err(waiting("knows no leader".into())),
            _ => Err(waiting("sent no result".into())),
        }
    }
}

/// Makes this node a member of `cluster`, also on disk.
///
/// # Errors
/// [`WriteError`]. The node may already belong to another cluster.
pub(crate) async fn adopt_cluster(node: &NodeContext, cluster: ClusterId) -> Result<(), WriteError> {
    node.data_dir
        .write(move |data_dir| data_dir.adopt_cluster(cluster))
        .await?;
    node.peers.set_cluster(cluster);
    Ok(())
}

/// What to do with a member that lost its data, after the `evidence` for that.
pub(crate) fn lost_data_advice(node_id: u64, evidence: &str) -> String {
    format!(
        "{evidence}, but this node's data directory is new. A member that lost its data must not come back under its old id, \
         because it could vote twice: remove it (`brama cluster remove {node_id}`), give it a new id, and let it join (`cluster.join`). \
         If a majority has lost its data, use `brama recover` or `brama restore` instead (docs/operate/backup.md)"
    )
}

fn format_members<'a>(members: impl Iterator<Item = (&'a u64, &'a String)>) -> String {
    let members: BTreeMap<_, _> = members.collect();
    let members = members.iter().map(|(id, address)| format!("{id}={address}"));
    format!("[{}]", members.collect::<Vec<_>>().join(", "))
}

//! Adds, promotes and removes members. An operator's other requests enter here too: transfers of
//! leadership, and upgrades. The leader runs only one of all these at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use tokio::time::Instant;

use brama_core::format::codec;
use brama_core::{Command, FeatureLevel, Machine};
use brama_proto::internal as pb;
use pb::membership_change::Kind;

use crate::consensus::batcher::{Batcher, EncodedCommand};
use crate::consensus::feature_level;
use crate::consensus::forwarder::{ForwardError, Forwarder};
use crate::consensus::leader::{KnownLeader, LeaderWatch};
use crate::consensus::leadership_transfer::{LeadershipTransfer, MAX_LAG, entries_behind};
use crate::consensus::token_check::TokenCheck;
use crate::context::NodeContext;
use crate::errors::{AdminError, ProposeError};
use crate::network::handshake::handshake;
use crate::network::rejection::RejectionReason;
use crate::storage::state_store::MembershipStatus;
use crate::types::{Incarnation, Member, TypeConfig};
use brama_core::access::TokenId;

/// How long a promotion waits for the learner to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

pub(crate) struct ClusterAdmin {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) leader: LeaderWatch,
    pub(crate) batcher: Batcher,
    pub(crate) forwarder: Forwarder,
    pub(crate) transfers: LeadershipTransfer,
    /// Held during a change.
    pub(crate) lock: tokio::sync::Mutex<()>,
}

impl ClusterAdmin {
    /// Makes a change, through the leader if this node does not lead. Returns the id of the member,
    /// of the new leader, or the new feature level.
    pub(crate) async fn change(&self, change: pb::MembershipChange) -> Result<u64, AdminError> {
        if !self.leader.is_self() {
            return self.forward(change).await;
        }
        let kind =
            Kind::try_from(change.kind).map_err(|_| AdminError::Refused("an unknown change".into()))?;
        let _one_at_a_time = self.lock.lock().await;
        let token = TokenId::from_wire(change.token);
        self.check_token(token).await?;
        match kind {
            Kind::AddLearner => self.add_learner(change, token).await,
            Kind::Promote => self.promote(change.node_id, token).await,
            Kind::Remove => self.remove(change.node_id, token).await,
            Kind::RaiseFeatureLevel => self.raise_feature_level(token).await,
            Kind::TransferLeader => {
                let target = (change.node_id != 0).then_some(change.node_id);
                self.transfers.transfer(target).await
            }
        }
    }

    /// Checks the caller's token against all acknowledged revocations. A change repeats this after
    /// it has waited for another node.
    async fn check_token(&self, token: Option<TokenId>) -> Result<(), AdminError> {
        let Some(token) = token else { return Ok(()) };
        let raft = &self.node.raft;
        let confirm = raft.ensure_linearizable(openraft::ReadPolicy::ReadIndex);
        let Ok(Ok(_)) = tokio::time::timeout(self.node.options.timing.election_max, confirm).await else {
            return Err(AdminError::NoLeader);
        };
        let mut tokens = TokenCheck::default();
        tokens.begin_entry(self.node.state.read(Machine::tokens));
        tokens
            .check(token, self.node.clock.now())
            .map_err(|_| AdminError::TokenEnded)
    }

    /// [`ClusterAdmin::change`], repeated until `deadline` while there is no leader or the outcome
    /// is unknown. All changes but transfers may be repeated: they do nothing the second time.
    pub(crate) async fn change_until(
        &self,
        change: pb::MembershipChange,
        deadline: Instant,
    ) -> Result<u64, AdminError> {
        // The error of an earlier attempt that may still take effect.
        let mut unknown = None;
        loop {
            let old_leader = self.leader.id();
            match tokio::time::timeout_at(deadline, self.change(change.clone())).await {
                Ok(Err(AdminError::NoLeader)) => {}
                // The stream to the old leader may end before its response arrives.
                Ok(Err(AdminError::Unknown(cause))) if change.kind() == Kind::TransferLeader => {
                    let mut leader = self.leader.subscribe();
                    let is_new =
                        |known: &KnownLeader| known.as_ref().is_some_and(|(id, _)| Some(*id) != old_leader);
                    return match tokio::time::timeout_at(deadline, leader.wait_for(is_new)).await {
                        Ok(Ok(known)) => Ok(known.as_ref().map_or(change.node_id, |(id, _)| *id)),
                        _ => Err(AdminError::Unknown(cause)),
                    };
                }
                Ok(Err(AdminError::Unknown(cause))) => {
                    tracing::debug!(cause, "repeating a membership change with an unknown outcome");
                    unknown = Some(AdminError::Unknown(cause));
                }
                Ok(Err(error @ AdminError::TokenEnded)) => return Err(unknown.unwrap_or(error)),
                Ok(done) => return done,
                Err(_) => return Err(AdminError::Unknown("no response before the deadline".into())),
            }
            if !self.leader.wait_to_retry(&self.node, deadline).await {
                return Err(unknown.unwrap_or(AdminError::NoLeader));
            }
        }
    }

    /// See [`LeadershipTransfer::transfer_to_healthier`].
    pub(crate) async fn transfer_to_healthier(&self, own_rank: u32) -> Option<Result<u64, AdminError>> {
        let _one_at_a_time = self.lock.lock().await;
        self.transfers.transfer_to_healthier(own_rank).await
    }

    /// Asks the leader once.
    async fn forward(&self, change: pb::MembershipChange) -> Result<u64, AdminError> {
        self.forwarder
            .membership(change)
            .await
            .map_err(|error| match error {
                ForwardError::NotLeader => AdminError::NoLeader,
                ForwardError::Unknown(cause) => AdminError::Unknown(cause),
                ForwardError::Rejected(rejection) if rejection.reason == RejectionReason::Token => {
                    AdminError::TokenEnded
                }
                ForwardError::Rejected(rejection) => AdminError::Refused(rejection.message),
            })
    }

    async fn add_learner(
        &self,
        change: pb::MembershipChange,
        token: Option<TokenId>,
    ) -> Result<u64, AdminError> {
        let id = change.node_id;
        if id == 0 {
            return Err(AdminError::Refused("node_id must not be 0".into()));
        }
        let peer = handshake(&self.node.peers, &change.peer_address)
            .await
            .map_err(AdminError::Refused)?;
        self.check_token(token).await?;
        if peer.node_id != id {
            let text = format!("{} is node {}, not node {id}", change.peer_address, peer.node_id);
            return Err(AdminError::Refused(text));
        }
        if peer
            .cluster
            .is_some_and(|cluster| self.node.peers.cluster() != Some(cluster))
        {
            let text =
                format!("node {id} belongs to another cluster: give it an empty data directory and a new id");
            return Err(AdminError::Refused(text));
        }
        let level = self.node.state.feature_level();
        if peer.newest_feature_level < level {
            return Err(AdminError::Refused(format!(
                "node {id} supports feature levels up to {}, but the cluster has level {level}: start {} on it",
                peer.newest_feature_level,
                level.release()
            )));
        }
        match self.node.state.membership_status(id) {
            MembershipStatus::Member(member) if member.incarnation == peer.incarnation => {
                return self.change_addresses(id, &member, change).await;
            }
            MembershipStatus::Member(_) => {
                return Err(AdminError::Refused(format!(
                    "node {id} is already a member, with another data directory: remove it, and join under a new id"
                )));
            }
            MembershipStatus::Removed => {
                let text = format!("node {id} was removed, and ids are never reused: give it a new id");
                return Err(AdminError::Refused(text));
            }
            MembershipStatus::Unknown => {}
        }
        let member = member_of(change, peer.client_address, peer.incarnation);
        self.node
            .raft
            .add_learner(id, member, false)
            .await
            .map_err(admin_error)?;
        Ok(id)
    }

    /// Writes the new addresses of a member that has responded there. Its incarnation stays, and is
    /// part of each request. So another node at one of the addresses is never mistaken for it.
    async fn change_addresses(
        &self,
        id: u64,
        known: &Member,
        change: pb::MembershipChange,
    ) -> Result<u64, AdminError> {
        let member = member_of(change, known.client_address.clone(), known.incarnation);
        if member != *known {
            let change = ChangeMembers::SetNodes(BTreeMap::from([(id, member)]));
            self.change_members(change, true).await?;
        }
        Ok(id)
    }

    async fn promote(&self, id: u64, token: Option<TokenId>) -> Result<u64, AdminError> {
        let membership = self.node.state.membership();
        let membership = membership.membership();
        if membership.get_node(&id).is_none() {
            return Err(AdminError::Refused(format!(
                "node {id} is no member: add it as a learner first"
            )));
        }
        if membership.voter_ids().any(|voter| voter == id) && membership.get_joint_config().len() == 1 {
            return Ok(id);
        }
        self.wait_until_caught_up(id).await?;
        self.check_token(token).await?;
        let change = ChangeMembers::AddVoterIds(BTreeSet::from([id]));
        self.change_members(change, true).await.map(|()| id)
    }

    /// With `retain`, a voter that loses its vote stays a learner.
    async fn change_members(
        &self,
        change: ChangeMembers<u64, Member>,
        retain: bool,
    ) -> Result<(), AdminError> {
        let changed = self.node.raft.change_membership(change, retain).await;
        changed.map(drop).map_err(admin_error)
    }

    /// Waits until a learner has nearly all entries of the leader.
    async fn wait_until_caught_up(&self, id: u64) -> Result<(), AdminError> {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            let lag = entries_behind(&self.node.raft, id);
            if lag.is_some_and(|lag| lag <= MAX_LAG) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(AdminError::Refused(match lag {
                    Some(lag) => {
                        format!(
                            "node {id} is {lag} entries behind, but at most {MAX_LAG} are allowed: try again later"
                        )
                    }
                    None => format!("node {id} has not been reached yet: is it running?"),
                }));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn remove(&self, id: u64, token: Option<TokenId>) -> Result<u64, AdminError> {
        match self.node.state.membership_status(id) {
            MembershipStatus::Member(_) => {}
            MembershipStatus::Removed => return Ok(id),
            MembershipStatus::Unknown => {
                return Err(AdminError::Refused(format!("node {id} is no member")));
            }
        }
        let change = self.removal(id).await?;
        self.check_token(token).await?;
        self.change_members(change, false).await.map(|()| id)
    }

    /// The change that removes a member, if the cluster can do without it.
    pub(crate) async fn removal(&self, id: u64) -> Result<ChangeMembers<u64, Member>, AdminError> {
        let voters: BTreeSet<u64> = self.node.state.membership().membership().voter_ids().collect();
        if !voters.contains(&id) {
            return Ok(ChangeMembers::RemoveNodes(BTreeSet::from([id])));
        }
        if voters.len() == 1 {
            return Err(AdminError::Refused(format!(
                "node {id} is the last voter: add another first"
            )));
        }
        self.check_remaining(&voters, id).await?;
        Ok(ChangeMembers::RemoveVoters(BTreeSet::from([id])))
    }

    /// Fails unless a majority of the remaining voters responds. Without one the cluster would lose
    /// its leader until the missing voters are back.
    async fn check_remaining(&self, voters: &BTreeSet<u64>, id: u64) -> Result<(), AdminError> {
        let remaining: BTreeSet<u64> = voters.iter().copied().filter(|voter| *voter != id).collect();
        let responding = self.transfers.disk_ranks(&remaining).await;
        let is_down = |voter: &u64| *voter != self.node.id() && !responding.contains_key(voter);
        let down: Vec<String> = remaining
            .iter()
            .filter(|voter| is_down(voter))
            .map(u64::to_string)
            .collect();
        if remaining.len() - down.len() > remaining.len() / 2 {
            return Ok(());
        }
        Err(AdminError::Refused(format!(
            "without node {id} the cluster would have no majority, because node {} does not respond: start it, or remove it first",
            down.join(" and node ")
        )))
    }

    /// Raises the cluster's feature level to the newest one, which all members have to support.
    async fn raise_feature_level(&self, token: Option<TokenId>) -> Result<u64, AdminError> {
        let level = feature_level::supported_by_all(&self.node).await?;
        if level > self.node.state.feature_level() {
            self.propose_feature_level(level, token).await?;
        }
        Ok(level.number().into())
    }

    async fn propose_feature_level(
        &self,
        level: FeatureLevel,
        token: Option<TokenId>,
    ) -> Result<(), AdminError> {
        let command = codec::encode_command(level, &Command::RaiseFeatureLevel { level });
        let command = EncodedCommand {
            token,
            ..EncodedCommand::of_leader(command.into())
        };
        let unknown = |cause: String| AdminError::Unknown(cause);
        let results = match self.batcher.submit(vec![command], None) {
            Ok(results) => results
                .await
                .map_err(|_| unknown("this node is stopping".into()))?,
            Err(error) => vec![Err(error)],
        };
        let result = results.into_iter().next();
        match result.unwrap_or_else(|| Err(ProposeError::unknown("the command got no result"))) {
            Ok((Ok(_), _)) => {
                tracing::info!(%level, "raised the cluster's feature level: nodes of earlier versions cannot join any more");
                Ok(())
            }
            Ok((Err(refusal), _)) => Err(AdminError::Refused(refusal.to_string())),
            Err(ProposeError::Unknown { cause }) => Err(unknown(cause)),
            Err(ProposeError::TokenEnded) => Err(AdminError::TokenEnded),
            // Nothing was appended, so the caller may repeat the change.
            Err(_) => Err(AdminError::NoLeader),
        }
    }
}

/// The member with the addresses in `change`. `client_address` applies if that has none.
fn member_of(change: pb::MembershipChange, client_address: String, incarnation: Incarnation) -> Member {
    let given = Some(change.client_address).filter(|address| !address.is_empty());
    Member {
        peer_address: change.peer_address,
        client_address: given.unwrap_or(client_address),
        incarnation,
    }
}

fn admin_error(error: WriteError) -> AdminError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => AdminError::NoLeader,
        // The caller tries again until its deadline.
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        )) => AdminError::NoLeader,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
            AdminError::Refused(error.to_string())
        }
        error => AdminError::Unknown(error.to_string()),
    }
}

//! Hands leadership to another voter, so that a planned change needs no election timeout.
//!
//! Unless the caller names a target, the leader chooses the voter with the healthiest disk and the
//! longest log. No write is accepted during a transfer, so it first checks that the target can lead
//! at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::LogIdOptionExt as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::Instant;

use brama_proto::internal as pb;

use super::leader::LeaderWatch;
use crate::context::NodeContext;
use crate::errors::AdminError;
use crate::network::peers::ChannelKind;
use crate::storage::state_store::RaftHandle;

/// How long a target has to take over, before the leader tries another one.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// A voter has a third of the election timeout to state its disk rank, which is more than the
/// slowest round trip that keeps a lease. These are the bounds: a node that stops has little time.
const MIN_RANK_TIMEOUT: Duration = Duration::from_millis(300);
const MAX_RANK_TIMEOUT: Duration = Duration::from_millis(600);
/// The rank of a full disk: see `FitnessResponse`.
const FULL_DISK: u32 = 3;

/// Done by the leader. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LeadershipTransfer {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) leader: LeaderWatch,
}

impl LeadershipTransfer {
    /// Hands leadership to `target`, or else to the voter with the healthiest disk and the longest
    /// log. Returns the id of the new leader.
    pub(crate) async fn transfer(&self, target: Option<u64>) -> Result<u64, AdminError> {
        let me = self.node.id();
        let voters = self.voters();
        match target {
            Some(id) if id == me => Ok(me),
            Some(id) if !voters.contains(&id) => Err(AdminError::Refused(format!(
                "node {id} is no voter, so it cannot lead"
            ))),
            Some(id) => {
                self.check_successor(id).await?;
                match self.transfer_to_one_of(vec![id]).await? {
                    leader if leader == id => Ok(id),
                    other => Err(AdminError::Refused(format!(
                        "node {id} did not take over in time: node {other} leads now"
                    ))),
                }
            }
            None => {
                let ranks = self.disk_ranks(&voters).await;
                let mut candidates = self.others_by_progress(&voters);
                // Voters that do not respond come last.
                candidates.sort_by_key(|id| ranks.get(id).copied().unwrap_or(u32::MAX));
                self.transfer_to_one_of(candidates).await
            }
        }
    }

    /// Hands leadership to a voter whose disk has a lower rank than `own_rank`. `None` if there is
    /// no such voter, or if this node no longer leads.
    pub(crate) async fn transfer_to_healthier(&self, own_rank: u32) -> Option<Result<u64, AdminError>> {
        let voters = self.voters();
        let ranks = self.disk_ranks(&voters).await;
        let mut candidates = self.others_by_progress(&voters);
        candidates.retain(|id| ranks.get(id).is_some_and(|rank| *rank < own_rank));
        candidates.sort_by_key(|id| ranks.get(id).copied());
        if candidates.is_empty() || !self.leader.is_self() {
            return None;
        }
        Some(self.transfer_to_one_of(candidates).await)
    }

    /// The disk ranks of these voters, without this node and those that do not respond in time.
    pub(crate) async fn disk_ranks(&self, voters: &BTreeSet<u64>) -> BTreeMap<u64, u32> {
        let membership = self.node.state.membership();
        let nodes = membership.membership().nodes();
        let others = nodes.filter(|(id, _)| **id != self.node.id() && voters.contains(*id));
        let timeout = (self.node.options.timing.election_max / 3).clamp(MIN_RANK_TIMEOUT, MAX_RANK_TIMEOUT);
        let requests = others.map(|(id, member)| async move {
            let mut client = self.node.peers.client(*id, member, ChannelKind::Heartbeat).ok()?;
            let response = client.fitness(pb::FitnessRequest {});
            let response = tokio::time::timeout(timeout, response).await.ok()?.ok()?;
            Some((*id, response.into_inner().disk))
        });
        let responses = futures::future::join_all(requests).await;
        responses.into_iter().flatten().collect()
    }

    fn voters(&self) -> BTreeSet<u64> {
        self.node.state.membership().membership().voter_ids().collect()
    }

    /// Fails if this voter could not lead at once. openraft accepts no writes from the start of a
    /// transfer until there is a new leader.
    async fn check_successor(&self, id: u64) -> Result<(), AdminError> {
        let problem = match self.disk_ranks(&BTreeSet::from([id])).await.get(&id) {
            None => "does not respond".to_owned(),
            Some(&FULL_DISK) => "has a full disk".to_owned(),
            Some(_) => match entries_behind(&self.node.raft, id) {
                Some(lag) if lag <= MAX_LAG => return Ok(()),
                Some(lag) => format!("is {lag} entries behind"),
                None => "has not been reached yet".to_owned(),
            },
        };
        Err(AdminError::Refused(format!(
            "node {id} {problem}, so it cannot lead now"
        )))
    }

    async fn transfer_to_one_of(&self, candidates: Vec<u64>) -> Result<u64, AdminError> {
        let me = self.node.id();
        if candidates.is_empty() {
            return Err(AdminError::Refused("the cluster has no other voter".into()));
        }
        let mut leader = self.leader.subscribe();
        for id in candidates {
            self.node
                .raft
                .trigger()
                .transfer_leader(id)
                .await
                .map_err(|fatal| AdminError::Unknown(fatal.to_string()))?;
            let deadline = Instant::now() + TRANSFER_TIMEOUT;
            let changed = leader.wait_for(|leader| leader.as_ref().is_some_and(|(id, _)| *id != me));
            if let Ok(Ok(known)) = tokio::time::timeout_at(deadline, changed).await {
                return Ok(known.as_ref().map_or(id, |(id, _)| *id));
            }
        }
        Err(AdminError::Unknown(
            "no voter took over in time; an election may be in progress".into(),
        ))
    }

    /// The voters without this node, the one with the longest log first.
    fn others_by_progress(&self, voters: &BTreeSet<u64>) -> Vec<u64> {
        let metrics = self.node.raft.metrics();
        let metrics = metrics.borrow_watched();
        let progress = metrics.replication.clone().unwrap_or_else(BTreeMap::new);
        let mut others: Vec<_> = voters
            .iter()
            .copied()
            .filter(|id| *id != self.node.id())
            .collect();
        others.sort_by_key(|id| std::cmp::Reverse(progress.get(id).copied().flatten()));
        others
    }
}

/// A member with more missing entries than this cannot become a voter or the leader yet.
pub(crate) const MAX_LAG: u64 = 1000;

/// Entries of this leader's log that a member does not have. `None` if the member was not reached
/// yet.
pub(crate) fn entries_behind(raft: &RaftHandle, member: u64) -> Option<u64> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let matched = metrics.replication.as_ref()?.get(&member).copied().flatten();
    let last = metrics.last_log_index.unwrap_or(0);
    Some(last.saturating_sub(matched.index()?))
}

//! Makes a leader step down when no majority answers it (`CheckQuorum` in etcd).
//!
//! Such a leader can commit nothing. But if only the responses are lost, its heartbeats still reach
//! the followers. They would keep renewing its lease, and never elect another leader.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::VoteRequest;
use openraft::vote::RaftLeaderId as _;
use tokio::time::Instant;

use crate::context::NodeContext;
use crate::types::{LeaderId, Vote};

/// How often a node without a majority checks its state, if no metric changes earlier.
pub(crate) const CHECK_EVERY: Duration = Duration::from_millis(50);

/// How long this node has led without responses from a majority. Time in which the process was
/// paused does not count: it first has to receive the responses that wait.
#[derive(Default)]
pub(crate) struct QuorumLoss {
    time: Duration,
    last_update: Option<Instant>,
}

impl QuorumLoss {
    pub(crate) fn update(&mut self, leads_without_majority: bool) {
        let now = Instant::now();
        let since = self
            .last_update
            .replace(now)
            .map_or(Duration::ZERO, |last| now - last);
        if leads_without_majority {
            self.time += since.min(2 * CHECK_EVERY);
        } else {
            self.time = Duration::ZERO;
        }
    }

    pub(crate) fn duration(&self) -> Duration {
        self.time
    }
}

/// Makes this leader a follower. Returns whether that succeeded.
///
/// openraft has no call for this, and only pauses heartbeats (openraft#2080). So the node votes in
/// the next term for the voter with the longest log, as if that voter had asked. Raft allows a vote
/// in a new term at any time, and it ends the current one. A vote for itself would make openraft
/// treat the node as a candidate that continues to replicate. openraft rejects the vote while the
/// lease lasts.
pub(crate) async fn step_down(node: &NodeContext) -> bool {
    let (vote, last_log_id) = {
        let (metrics, data) = (node.raft.metrics(), node.raft.data_metrics());
        let metrics = metrics.borrow_watched();
        let matched = |id: &u64| metrics.replication.as_ref().and_then(|all| *all.get(id)?);
        let voters = metrics.membership_config.membership().voter_ids();
        let others = voters.filter(|id| *id != node.id());
        let Some(other) = others.max_by_key(matched) else {
            return false;
        };
        let vote = Vote {
            leader_id: LeaderId::new(metrics.current_term + 1, other),
            committed: false,
        };
        (vote, data.borrow_watched().last_log)
    };
    let request = node.raft.vote(VoteRequest::new(vote, last_log_id));
    // The vote is written to the disk, which may not respond.
    let request = tokio::time::timeout(node.options.timing.election_max, request);
    let granted = match node.stop.run_until_cancelled(request).await {
        Some(Ok(Ok(response))) => response.vote_granted,
        Some(Ok(Err(_)) | Err(_)) | None => false,
    };
    if granted {
        tracing::warn!(
            "stepped down as leader: no majority has responded for longer than the longest election timeout"
        );
    }
    granted
}

//! Watches openraft's metrics: which node leads, whether it has a majority, and whether consensus
//! has failed on this node.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{Instant as _, ServerState};
use tokio::sync::watch;

use crate::consensus::check_quorum::{CHECK_EVERY, QuorumLoss, step_down};
use crate::consensus::leader::LeaderWatch;
use crate::consensus::quorum::Quorum;
use crate::context::NodeContext;
use crate::membership::REMOVED;
use crate::membership::bootstrap::NO_LEADER;
use crate::membership::change_logger::ChangeLogger;
use crate::stats::LeaderStats;
use crate::storage::state_store::MembershipStatus;

pub(crate) struct ConsensusMonitor {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) leader: LeaderWatch,
    pub(crate) quorum: Quorum,
    pub(crate) stats: Arc<LeaderStats>,
    pub(crate) recovered: watch::Receiver<bool>,
}

impl ConsensusMonitor {
    /// Runs until the node stops.
    pub(crate) async fn run(self) {
        let Self {
            node,
            leader,
            quorum,
            stats,
            recovered,
        } = self;
        let (raft, state) = (&node.raft, &node.state);
        let mut metrics = raft.metrics();
        // The newest leader and term, and the newest term in which this node was a candidate.
        let mut newest_leader = None;
        let mut newest_candidacy = metrics.borrow_watched().vote.leader_id.term;
        let mut quorum_loss = QuorumLoss::default();
        let mut changes = ChangeLogger::default();
        loop {
            let fatal = {
                let metrics = metrics.borrow_and_update();
                let membership = metrics.membership_config.membership();
                let known = metrics
                    .current_leader
                    .and_then(|id| membership.get_node(&id).map(|member| (id, member.clone())));
                let vote = &metrics.vote.leader_id;
                if vote.term > newest_candidacy && vote.voted_for == node.id() {
                    newest_candidacy = vote.term;
                    stats.elections.fetch_add(1, Ordering::Relaxed);
                }
                let leader_now = metrics
                    .current_leader
                    .filter(|id| *id != NO_LEADER)
                    .map(|id| (id, metrics.current_term));
                if let Some((leader, term)) = leader_now
                    && leader_now != newest_leader
                {
                    tracing::info!(leader, term, "the cluster has a leader");
                    newest_leader = leader_now;
                    stats.leader_changes.fetch_add(1, Ordering::Relaxed);
                }
                leader.set(known);
                let acked = metrics.last_quorum_acked.as_ref().map(|acked| acked.elapsed());
                let leads = metrics.state == ServerState::Leader;
                // A single voter is a majority, and receives no acknowledgements.
                let is_alone = membership.voter_ids().count() == 1;
                let has_majority =
                    is_alone || acked.is_some_and(|ago| ago <= node.options.timing.election_max);
                stats.set_leading(leads);
                match metrics.replication.as_ref().filter(|_| leads) {
                    Some(matched) => {
                        let others = matched.iter().filter(|(id, _)| **id != node.id());
                        let others =
                            others.map(|(id, log_id)| (*id, log_id.map_or(0, |log_id| log_id.index)));
                        let newest = metrics.last_log_index.unwrap_or(0);
                        stats.replication_lag.update(newest, others);
                    }
                    None => stats.replication_lag.clear(),
                }
                quorum.set_leader(leads && has_majority);
                quorum_loss.update(leads && !has_majority);
                metrics.running_state.clone().err()
            };
            if quorum_loss.duration() > node.options.timing.election_max && step_down(&node).await {
                quorum_loss = QuorumLoss::default();
            }
            if let Some(fatal) = fatal
                && !node.closing.is_cancelled()
            {
                node.fail(format!("consensus has failed on this node: {fatal}"));
            }
            changes.update(state.membership(), *recovered.borrow());
            if state.membership_status(node.id()) == MembershipStatus::Removed {
                node.fail(REMOVED.into());
            }
            if state.wants_snapshot()
                && let Err(fatal) = raft.trigger().snapshot().await
            {
                tracing::debug!(%fatal, "no snapshot: consensus has stopped");
            }
            // With a majority, each heartbeat changes the metrics, so an idle node needs no timer.
            let pause = if quorum.has_it() {
                node.options.timing.election_max / 4
            } else {
                CHECK_EVERY
            };
            tokio::select! {
                () = node.stop.cancelled() => return,
                changed = metrics.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(pause) => {}
            }
        }
    }
}

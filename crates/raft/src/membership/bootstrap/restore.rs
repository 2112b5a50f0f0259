//! Creates a cluster from a restored state.
//!
//! The node adds the first membership to the state, and installs both as a snapshot. It is then the
//! only member with a log, so it wins the election, and sends the snapshot to the others.
//! [`super::roster`] says who these are.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use openraft::Membership;
use parking_lot::Mutex;
use tokio::time::Instant;

use brama_core::{ClusterTime, FeatureLevel};

use super::problem::Problem;
use super::roster::{Attendance, Candidate, Roster};
use super::{Bootstrap, INTRODUCE_EVERY};
use crate::consensus::leader_setup::median;
use crate::membership::survey::Survey;
use crate::network::handshake::PeerInfo;
use crate::options::Origin;
use crate::storage::data_dir::RestorePlan;
use crate::storage::state_store::{Snapshot, SnapshotFile, SnapshotHead};
use crate::types::{Member, SnapshotMeta, StoredMembership, Vote, log_id_from_pair};

/// openraft accepts a snapshot only from a leader. The first term has this id, which no node has.
pub(crate) const NO_LEADER: u64 = 0;
const FIRST_TERM: u64 = 1;
/// How long a majority of the voters waits for the others.
const WAIT_FOR_ALL: Duration = Duration::from_secs(10);

fn rejected(error: impl ToString) -> Problem {
    Problem::Rejected(error.to_string())
}

impl Bootstrap {
    /// Creates the cluster, and adds the nodes that come later. Continues after a crash at any
    /// point up to the creation.
    pub(super) async fn restore_cluster(&self) {
        let read_plan = |_| async {
            let plan = self.node.data_dir.write(|data_dir| data_dir.restore_plan()).await;
            plan.map(Some).map_err(rejected)
        };
        let plan = self.repeat(read_plan).await;
        let options = &self.node.options;
        let roster = Roster::new(
            self.node.id(),
            &options.peer_address,
            &options.origin,
            plan.members.clone(),
        );
        let majority_since = Mutex::default();
        let roster = tokio::select! {
            biased;
            roster = self.repeat(|_| self.try_to_restore(&plan, roster.clone(), &majority_since)) => roster,
            never = self.keep_introducing(roster.addresses()) => match never {},
        };
        self.admit_latecomers(&roster).await;
    }

    /// Reaches each node that starts before it creates an empty cluster. Surveys are too slow for
    /// that, because each one waits for the addresses that do not respond.
    async fn keep_introducing(&self, addresses: Vec<String>) -> Infallible {
        let addresses = BTreeSet::from_iter(addresses);
        join_all(addresses.iter().map(|address| async move {
            loop {
                // The survey logs the errors.
                let _ = self.greet(address).await;
                tokio::time::sleep(INTRODUCE_EVERY).await;
            }
        }))
        .await;
        std::future::pending().await
    }

    /// Returns the roster with what the other nodes have added to it.
    async fn try_to_restore(
        &self,
        plan: &RestorePlan,
        mut roster: Roster,
        majority_since: &Mutex<Option<Instant>>,
    ) -> Result<Option<Roster>, Problem> {
        if self.node.state.membership().log_id().is_none() {
            let survey = self.survey(roster.addresses()).await;
            let since = majority_since.lock().take();
            self.check_empty(&survey, plan)?;
            let candidates: Vec<_> = survey.peers().map(candidate).collect();
            roster.learn(&candidates);
            roster.add_addresses(survey.peers().flat_map(|peer| peer.members.values()));
            let mut voters = roster.voters(BTreeSet::new(), &candidates, false);
            if roster.attendance(&voters) != Attendance::Complete {
                voters = roster.voters(voters, &candidates, true);
                let has_majority = roster.attendance(&voters) != Attendance::Minority;
                let since = has_majority.then(|| since.unwrap_or_else(Instant::now));
                *majority_since.lock() = since;
                let silent = survey.silent.join("; ");
                if since.is_none_or(|since| since.elapsed() < WAIT_FOR_ALL) {
                    return Err(Problem::Waiting(format!(
                        "the restored cluster begins with all its voters, or after {WAIT_FOR_ALL:?} with a majority of them \
                         ({silent}). If these nodes no longer exist, list the others in cluster.members of this node"
                    )));
                }
                tracing::warn!(
                    ?voters,
                    "the restored cluster begins without some nodes, and adds them if they start: {silent}"
                );
            }
            let is_alone = voters.len() == 1;
            let snapshot = self.first_snapshot(plan.clone(), &survey, voters).await?;
            let vote = Vote::new_committed(FIRST_TERM, NO_LEADER);
            self.node
                .raft
                .install_full_snapshot(vote, snapshot)
                .await
                .map_err(rejected)?;
            if is_alone {
                // Otherwise it would wait for the lease of a leader that does not exist.
                self.node.raft.trigger().elect(false).await.map_err(rejected)?;
            }
            let revision = self.node.state.read(|machine| machine.revision());
            tracing::info!(revision, "creating a new cluster from the restored state");
        }
        let data_dir = &self.node.data_dir;
        let removed = data_dir.write(|data_dir| data_dir.remove_restored_state());
        removed.await.map_err(rejected)?;
        Ok(Some(roster))
    }

    /// Checks that no node has another state, and that all can read the restored one.
    fn check_empty(&self, survey: &Survey, plan: &RestorePlan) -> Result<(), Problem> {
        if let Some(advice) = survey.serving_majority(self.node.id()) {
            return Err(rejected(advice));
        }
        let level = FeatureLevel::from_number(plan.feature_level);
        for peer in survey.peers() {
            let id = peer.node_id;
            let start_empty = format!("stop node {id}, move its data directory away, and start it again");
            // A node can have the id of this node's cluster already, without its state.
            let problem = match peer.cluster.filter(|_| peer.cluster != self.node.peers.cluster()) {
                Some(_) if peer.is_restored => {
                    format!("has a restored state, too. Restore only one node: {start_empty}")
                }
                Some(cluster) => format!(
                    "still has the data of cluster {cluster}, which can be newer than the restored state. If a majority of that \
                     cluster has its data, start those nodes, and replace this one. Otherwise see docs/operate/backup.md, or give \
                     that data up: {start_empty}"
                ),
                None if peer.newest_feature_level < level => {
                    format!(
                        "cannot read feature level {level} of the restored state: start {} on it",
                        level.release()
                    )
                }
                None => continue,
            };
            return Err(rejected(format!("node {id} {problem}")));
        }
        Ok(())
    }

    async fn first_snapshot(
        &self,
        plan: RestorePlan,
        survey: &Survey,
        voters: BTreeSet<u64>,
    ) -> Result<Snapshot, Problem> {
        let mut nodes = BTreeMap::from([(self.node.id(), self.own_member())]);
        for (address, peer) in survey
            .nodes
            .iter()
            .filter(|(_, peer)| voters.contains(&peer.node_id))
        {
            nodes.entry(peer.node_id).or_insert_with(|| Member {
                peer_address: address.clone(),
                client_address: peer.client_address.clone(),
                incarnation: peer.incarnation,
            });
        }
        let membership = Membership::new(vec![voters.clone()], nodes).map_err(rejected)?;
        let log_id = Some(log_id_from_pair(FIRST_TERM, 1));
        let meta = SnapshotMeta {
            last_log_id: log_id,
            last_membership: StoredMembership::new(log_id, membership),
        };
        let head = SnapshotHead {
            meta: meta.clone(),
            ever_members: voters,
        };
        // As after any outage of the whole cluster, one wrong clock must end no timer early.
        let clocks = survey.peers().filter_map(|peer| peer.wall_time);
        let start = median(&mut clocks.chain([self.node.clock.wall()]).collect::<Vec<_>>());
        let written = self.node.data_dir.write(move |data_dir| {
            Ok(data_dir.restored_state()?.map(|state| {
                let lost_after = plan.lost_after_us.map(ClusterTime::from_micros);
                let state = state.with_restore_event(&plan.reason, lost_after, start);
                SnapshotFile::write_temporary(&data_dir.snapshots_path(), &head, &state)
            }))
        });
        let written = written.await.map_err(rejected)?;
        let written = written.ok_or_else(|| rejected("its restored state was removed: restore it again"))?;
        Ok(Snapshot {
            meta,
            snapshot: written.map_err(rejected)?,
        })
    }

    fn own_member(&self) -> Member {
        let options = &self.node.options;
        let listed = match &options.origin {
            Origin::Bootstrap { members, .. } => members.iter().find(|(id, _)| *id == options.node_id),
            Origin::Join { .. } => None,
        };
        Member {
            peer_address: listed
                .map_or(&options.peer_address, |(_, address)| address)
                .clone(),
            client_address: options.client_address.clone(),
            incarnation: self.node.incarnation,
        }
    }
}

pub(super) fn candidate(peer: &PeerInfo) -> Candidate {
    // A node with a cluster names the members of that, instead of its `cluster.members`.
    let has_list = peer.incarnations.is_empty();
    Candidate {
        id: peer.node_id,
        listed: peer.members.keys().copied().filter(|_| has_list).collect(),
    }
}

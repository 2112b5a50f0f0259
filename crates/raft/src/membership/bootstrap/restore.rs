//! Creates a cluster from a restored state.
//!
//! The node adds the first membership to the state, and installs both as a snapshot. It is then the
//! only member with a log, so it wins the election, and sends the snapshot to the others.

use openraft::Membership;

use super::Bootstrap;
use super::problem::Problem;
use crate::membership::handshake::PeerInfo;
use crate::options::Origin;
use crate::storage::state_store::{Snapshot, SnapshotFile, SnapshotHead};
use crate::types::{SnapshotMeta, StoredMembership, Vote, log_id_from_pair};

/// openraft accepts a snapshot only from a leader. The first term has this id, which no node has.
pub(crate) const NO_LEADER: u64 = 0;
const FIRST_TERM: u64 = 1;

fn rejected(error: impl ToString) -> Problem {
    Problem::Rejected(error.to_string())
}

impl Bootstrap {
    /// Continues after a crash at any point.
    pub(super) async fn restore_cluster(&self, origin: &Origin) -> Result<(), Problem> {
        if self.state.membership().log_id().is_none() {
            let snapshot = self.first_snapshot(origin).await?;
            let vote = Vote::new_committed(FIRST_TERM, NO_LEADER);
            self.raft
                .install_full_snapshot(vote, snapshot)
                .await
                .map_err(rejected)?;
            let revision = self.state.read(|machine| machine.revision());
            tracing::info!(revision, "creating a new cluster from the restored state");
        }
        let removed = self.data_dir.write(|data_dir| data_dir.remove_restored_state());
        removed.await.map_err(rejected)
    }

    async fn first_snapshot(&self, origin: &Origin) -> Result<Snapshot, Problem> {
        let Origin::Bootstrap { members, .. } = origin else {
            return Err(rejected(
                "it has a restored state, so it creates a cluster: set cluster.members instead of cluster.join",
            ));
        };
        let nodes = self.first_members(members, check_empty).await?;
        let ids: std::collections::BTreeSet<u64> = nodes.keys().copied().collect();
        let membership = Membership::new(vec![ids.clone()], nodes).map_err(rejected)?;
        let log_id = Some(log_id_from_pair(FIRST_TERM, 1));
        let meta = SnapshotMeta {
            last_log_id: log_id,
            last_membership: StoredMembership::new(log_id, membership),
        };
        let head = SnapshotHead {
            meta: meta.clone(),
            ever_members: ids,
        };
        let written = self.data_dir.write(move |data_dir| {
            let state = data_dir.restored_state()?;
            Ok(state.map(|state| SnapshotFile::write_temporary(&data_dir.snapshots_path(), &head, &state)))
        });
        let written = written.await.map_err(rejected)?;
        let written = written.ok_or_else(|| rejected("its restored state was removed: restore it again"))?;
        Ok(Snapshot {
            meta,
            snapshot: written.map_err(rejected)?,
        })
    }
}

fn check_empty(id: u64, peer: &PeerInfo) -> Result<(), Problem> {
    let found = match peer.cluster {
        None => return Ok(()),
        Some(_) if peer.is_restored => "has a restored state, too. Restore only one node".to_owned(),
        Some(cluster) => format!("still has the data of cluster {cluster}"),
    };
    Err(rejected(format!(
        "node {id} {found}: stop node {id}, move its data directory away, and start it again"
    )))
}

//! The state machine, with its place in the log and the members at that place.

use std::collections::BTreeSet;
use std::path::Path;

use brama_core::Machine;
use brama_core::command::ClusterId;

use super::hash_history::HashHistory;
use super::snapshot_file::{self, SnapshotFile, SnapshotFileError};
use crate::types::{LogId, Member, SnapshotMeta, StoredMembership};

#[derive(Default)]
pub(crate) struct AppliedState {
    pub(crate) machine: Machine,
    pub(crate) last_applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
    pub(super) ever_members: BTreeSet<u64>,
    pub(super) history: HashHistory,
}

impl AppliedState {
    /// The state in a snapshot, or the empty one. Blocks.
    pub(super) fn load(file: Option<&SnapshotFile>) -> Result<Self, SnapshotFileError> {
        let Some(file) = file else {
            return Ok(Self::default());
        };
        let (head, frozen) = file.load()?;
        file.check_name(head.meta.last_log_id)?;
        let mut state = Self {
            machine: Machine::thaw(frozen),
            membership: head.meta.last_membership,
            ever_members: head.ever_members,
            ..Self::default()
        };
        if let Some(log_id) = head.meta.last_log_id {
            state.advance_to(log_id);
        }
        Ok(state)
    }

    /// Loads and checks the newest snapshot of a stopped node. Changes no file. Blocks.
    pub(crate) fn read_only(
        folder: &Path,
        purged: Option<LogId>,
        cluster: Option<ClusterId>,
    ) -> Result<Self, SnapshotFileError> {
        let file = snapshot_file::find_newest(folder)?;
        let state = Self::load(file.as_ref())?;
        state.check(folder, file.as_ref(), purged, cluster)?;
        Ok(state)
    }

    /// See [`StateStore::check`](super::StateStore::check).
    pub(super) fn check(
        &self,
        folder: &Path,
        file: Option<&SnapshotFile>,
        purged: Option<LogId>,
        cluster: Option<ClusterId>,
    ) -> Result<(), SnapshotFileError> {
        if purged > self.last_applied {
            return Err(SnapshotFileError::Missing {
                path: folder.to_owned(),
                purged: purged.map_or(0, |purged| purged.index),
                found: self.last_applied.map(|last| last.index),
            });
        }
        if let (Some(file), Some(cluster), Some(found)) = (file, cluster, self.machine.cluster_id())
            && cluster != found
        {
            return Err(file.damaged(format!(
                "it belongs to cluster {found}, but this node belongs to {cluster}"
            )));
        }
        Ok(())
    }

    pub(super) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.last_applied,
            last_membership: self.membership.clone(),
        }
    }

    /// Applies an entry that changes the members.
    pub(crate) fn set_membership(&mut self, log_id: LogId, membership: openraft::Membership<u64, Member>) {
        self.ever_members.extend(membership.nodes().map(|(id, _)| *id));
        self.membership = StoredMembership::new(Some(log_id), membership);
        self.advance_to(log_id);
    }

    /// Call when an entry was applied.
    pub(crate) fn advance_to(&mut self, log_id: LogId) {
        self.last_applied = Some(log_id);
        self.history.record(log_id.index, self.machine.state_hash());
    }
}

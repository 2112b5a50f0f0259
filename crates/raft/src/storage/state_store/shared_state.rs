//! The applied state, as its readers see it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};

use parking_lot::RwLock;
use tokio::sync::watch;

use brama_core::{FeatureLevel, Machine};

use super::state_hash::StateHashes;
use super::{AppliedState, SnapshotHead};
use crate::stats::StateStats;
use crate::status::Applied;
use crate::types::{Member, StoredMembership};

/// Size of the log that triggers a snapshot before the number of entries does. The log must also be
/// longer than the last snapshot. An entry can contain thousands of commands, and a restart has to
/// apply them all.
const SNAPSHOT_LOG_BYTES: u64 = 16 * 1024 * 1024;

/// The state, shared between the task that applies entries and all readers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct SharedState {
    pub(super) state: Arc<RwLock<AppliedState>>,
    pub(super) applied: watch::Sender<Applied>,
    /// Number of installed snapshots since the start.
    pub(super) installed: watch::Sender<u64>,
    pub(super) state_hashes: StateHashes,
    pub(super) stats: Arc<StateStats>,
    /// Bytes of entries since the last snapshot began. A restart has to apply them again.
    pub(super) log_bytes: Arc<AtomicU64>,
    /// A copy, so that reading it does not wait for an entry that is being applied.
    pub(super) feature_level: Arc<AtomicU32>,
}

/// Whether a node is a member: see [`SharedState::membership_status`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MembershipStatus {
    /// A voter or learner.
    Member(Member),
    /// It was a member. Its id is never used again.
    Removed,
    /// It was never a member, as far as the applied entries show.
    Unknown,
}

impl SharedState {
    /// Reads the state. No entry is applied meanwhile.
    pub(crate) fn read<T>(&self, f: impl FnOnce(&Machine) -> T) -> T {
        f(&self.state.read().machine)
    }

    /// Whether the log since the last snapshot is so large that a new one should be taken now.
    /// Returns true once per snapshot.
    pub(crate) fn wants_snapshot(&self) -> bool {
        let much = self.stats.snapshot_bytes.load(Relaxed).max(SNAPSHOT_LOG_BYTES);
        let is_much = |bytes: u64| (bytes >= much).then_some(0);
        self.log_bytes.try_update(Relaxed, Relaxed, is_much).is_ok()
    }

    /// Changes after applied entries.
    pub(crate) fn applied(&self) -> watch::Receiver<Applied> {
        self.applied.subscribe()
    }

    pub(crate) fn stats(&self) -> &StateStats {
        &self.stats
    }

    /// The newest applied log index, and the rolling hash of the state after it.
    pub(crate) fn hash(&self) -> (u64, u64) {
        let state = self.state.read();
        (
            state.last_applied.map_or(0, |log_id| log_id.index),
            state.machine.state_hash(),
        )
    }

    /// The rolling hash after the entry at `index`. `None` if the entry is not applied yet, or too
    /// old.
    pub(crate) fn hash_at(&self, index: u64) -> Option<u64> {
        self.state.read().history.at(index)
    }

    /// The cluster's feature level, after the applied entries.
    pub(crate) fn feature_level(&self) -> FeatureLevel {
        FeatureLevel::from_number(self.feature_level.load(Relaxed))
    }

    pub(crate) fn state_hashes(&self) -> &StateHashes {
        &self.state_hashes
    }

    /// Changes when a snapshot has replaced the state.
    pub(crate) fn installed(&self) -> watch::Receiver<u64> {
        self.installed.subscribe()
    }

    /// Whether this node is a member, after the applied entries. Uses one lock: between two, an
    /// entry could be applied.
    pub(crate) fn membership_status(&self, id: u64) -> MembershipStatus {
        let state = self.state.read();
        match state.membership.membership().get_node(&id) {
            Some(member) => MembershipStatus::Member(member.clone()),
            None if state.ever_members.contains(&id) => MembershipStatus::Removed,
            None => MembershipStatus::Unknown,
        }
    }

    /// Whether a node is in the newest applied membership.
    pub(crate) fn is_member(&self, id: u64) -> bool {
        self.state.read().membership.membership().get_node(&id).is_some()
    }

    /// The newest applied membership.
    pub(crate) fn membership(&self) -> StoredMembership {
        self.state.read().membership.clone()
    }

    /// A frozen copy of the state, with its header. O(1).
    pub(super) fn freeze(&self) -> (SnapshotHead, brama_core::format::snapshot::Frozen) {
        let state = self.state.read();
        let head = SnapshotHead {
            meta: state.meta(),
            ever_members: state.ever_members.clone(),
        };
        (head, state.machine.freeze())
    }

    pub(super) fn publish(&self) {
        let state = self.state.read();
        let index = state.last_applied.map_or(0, |log_id| log_id.index);
        let now = Applied {
            index,
            revision: state.machine.revision(),
        };
        self.feature_level
            .store(state.machine.feature_level().number(), Relaxed);
        drop(state);
        self.applied.send_if_modified(|applied| {
            let changed = *applied != now;
            *applied = now;
            changed
        });
    }
}

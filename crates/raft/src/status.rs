//! The status of a replica.

use std::collections::BTreeMap;
use std::time::Duration;

use brama_core::ClusterTime;

/// The newest entry in the local state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// The log index of the entry.
    pub index: u64,
    /// The newest revision after it.
    pub revision: u64,
}

/// Whether this node leads and is ready to: its clock is set, and it has applied all earlier
/// entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The term in which it leads. `None` if it does not.
    pub term: Option<u64>,
}

/// See `Cluster.Status` in the protocol.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct ClusterStatus {
    pub role: Role,
    pub term: u64,
    pub leader_id: Option<u64>,
    pub has_quorum: bool,
    pub last_log_index: u64,
    pub committed_index: u64,
    pub applied_index: u64,
    pub snapshot_index: u64,
    pub purged_index: u64,
    pub voted_term: u64,
    pub voted_for: u64,
    pub vote_won: bool,
    pub members: Vec<MemberStatus>,
}

/// See `Member` in the protocol.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct MemberStatus {
    pub node_id: u64,
    pub peer_address: String,
    pub client_address: String,
    pub voter: bool,
    pub matched_index: Option<u64>,
    pub away_for: Option<Duration>,
}

/// Results of comparing this node's state with those of the other members, since the node started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Agreement {
    /// Cluster time of the newest comparison. `None` if there was none.
    pub compared_at: Option<ClusterTime>,
    /// Time since the newest comparison.
    pub compared_ago: Option<Duration>,
    /// Newest log index with compared rolling hashes. 0 if there is none.
    pub index: u64,
    /// Newest log index with compared hashes of the whole state. 0 if there is none.
    pub content_index: u64,
    /// How often a member differed from this node.
    pub differences: u64,
    /// The newest result for each member that was compared.
    pub members: BTreeMap<u64, Compared>,
}

/// The result of a comparison with one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compared {
    /// Whether the two states were equal.
    pub equal: bool,
    /// The log index of the compared states.
    pub index: u64,
}

/// See `Role` in the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Role {
    Leader,
    Follower,
    Candidate,
    Learner,
}

/// The state of the disk with the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskState {
    /// The disk is healthy.
    Ok {
        /// Free bytes on its file system. `None` if unknown.
        free_bytes: Option<u64>,
    },
    /// The disk is almost full. The node does not lead if a voter has a healthier disk.
    Low {
        /// Free bytes on its file system.
        free_bytes: u64,
        /// `limits.min_free_bytes`.
        min_free_bytes: u64,
    },
    /// A flush has been running for longer than the longest election timeout. Nothing is
    /// acknowledged meanwhile. The node does not become a candidate, and does not lead if a voter
    /// has a healthier disk.
    Slow {
        /// Duration of the flush so far.
        flushing_for: Duration,
    },
    /// A write failed because the disk is full. Acknowledged data is safe, and the node continues
    /// when there is space.
    Full {
        /// Free bytes on its file system. `None` if unknown.
        free_bytes: Option<u64>,
        /// Time since the write failed.
        since: Duration,
        /// Whether the journal still accepts entries. If not, the node stops replicating, and its
        /// state no longer changes.
        takes_entries: bool,
    },
}

impl DiskState {
    /// Whether clients should use this node. While its disk does not respond, the node responds
    /// late or not at all.
    pub fn serves(&self) -> bool {
        self.keeps_up() && !matches!(self, Self::Slow { .. })
    }

    /// Whether a file of this size can be written, as far as is known.
    pub(crate) fn has_space_for(&self, bytes: u64) -> bool {
        match self {
            Self::Ok { free_bytes } => free_bytes.is_none_or(|free| free > bytes),
            Self::Low { free_bytes, .. } => *free_bytes > bytes,
            Self::Slow { .. } => true,
            Self::Full { .. } => false,
        }
    }

    /// 0 is healthy. Of two nodes, the one with the lower rank should lead.
    pub(crate) fn rank(&self) -> u32 {
        match self {
            Self::Ok { .. } => 0,
            Self::Low { .. } => 1,
            Self::Slow { .. } => 2,
            Self::Full { .. } => 3,
        }
    }

    /// Whether the node replicates the leader's log.
    pub fn keeps_up(&self) -> bool {
        !matches!(
            self,
            Self::Full {
                takes_entries: false,
                ..
            }
        )
    }

    /// A low disk does not prevent this, because the disks of all nodes may be low.
    pub(crate) fn may_be_elected(&self) -> bool {
        self.rank() <= 1
    }
}

/// Describes the problem, for people.
impl std::fmt::Display for DiskState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let free = |free: &Option<u64>| free.map_or_else(|| "?".to_owned(), |free| free.to_string());
        match self {
            Self::Ok { free_bytes } => write!(f, "ok, {} bytes free", free(free_bytes)),
            Self::Low {
                free_bytes,
                min_free_bytes,
            } => write!(
                f,
                "almost full, {free_bytes} bytes free, less than {min_free_bytes}"
            ),
            Self::Slow { flushing_for } => write!(
                f,
                "not responding, a flush has been running for {flushing_for:.1?}"
            ),
            Self::Full {
                free_bytes,
                since,
                takes_entries,
            } => {
                let takes = if *takes_entries {
                    "its journal accepts more entries"
                } else {
                    "its journal is full too"
                };
                write!(
                    f,
                    "full for {since:.1?}, {} bytes free, {takes}",
                    free(free_bytes)
                )
            }
        }
    }
}

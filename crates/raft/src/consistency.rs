//! Detects nodes whose state or log is wrong, and takes them out of service.
//!
//! All nodes apply the same log, so their states are equal unless hardware or a defect changes one.
//! [`checker`] compares hashes of the states. [`log_loss`] detects a node that lost log entries
//! which it had acknowledged. [`quarantine`] takes such a node out of service for good.
//!
//! **The rolling hash** covers everything that was applied: entries, replies, events, and each
//! circuit that an entry changed. Each comparison includes it, but it misses a bit that flips in an
//! unused circuit, in memory or before the checksum of a snapshot is computed.
//!
//! **The content hash** covers the whole state, and takes time in proportion to its size. So it is
//! computed rarely, on a separate thread, from a frozen copy (`storage/state_store/state_hash.rs`).
//! All nodes compute it after the same entry: the first one whose cluster time is in a new period
//! of [`checker::PERIOD`] intervals. They need no agreement for that, because entries contain
//! cluster time. A quiet cluster reaches the next period too, because the leader writes the time
//! into the log every second while a circuit exists. Snapshots are no substitute: each node takes
//! them at other entries.
//!
//! **A comparison.** A node takes the hashes at its newest applied entry, gives the others a moment
//! to apply it too, and sends them. Each responds with its own hashes of the same entries. So both
//! sides see a difference, whatever they applied meanwhile. A node that is down, behind, too far
//! ahead, of another version or just joining sends no hashes, which is not a difference. A node
//! compares at once after a snapshot has replaced its state.
//!
//! **The result** is decided by a majority of the voters ([`comparison`]). A node that differs from
//! it goes into quarantine. Without a majority, because one of three nodes is down and the others
//! differ, both log the difference and continue: either may be wrong, and without both there is no
//! cluster. The third node decides when it is back.
//!
//! **Removed members.** No node sends a removed learner, or a member that was down, the entry that
//! removes it. It learns of its removal from the response to a comparison.
//!
//! **Limits.** A wrong leader can send its snapshot to another node between two content hashes.
//! Then two of three nodes are wrong. Only the short period limits this risk.

pub(crate) mod checker;
mod comparison;
pub(crate) mod log_loss;
pub(crate) mod quarantine;
mod results;

pub(crate) use self::results::CheckResults;

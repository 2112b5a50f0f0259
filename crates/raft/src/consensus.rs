//! Elections, the leader's work, and linearizable reads.
//!
//! [`leader_setup`] prepares a new leader. [`proposer`] sends commands to the leader, on a
//! follower through the [`forwarder`]. The leader's [`batcher`] puts waiting commands into log
//! entries, and [`commit_delay`] delays an entry if that will fill it.

pub(crate) mod batcher;
pub(crate) mod check_quorum;
pub(crate) mod clock_offset;
pub(crate) mod commit_delay;
pub(crate) mod early_election;
pub(crate) mod feature_level;
pub(crate) mod forward_counters;
pub(crate) mod forwarder;
pub(crate) mod lag;
pub(crate) mod leader;
pub(crate) mod leader_setup;
pub(crate) mod leadership_transfer;
pub(crate) mod liveness;
pub(crate) mod progress;
pub(crate) mod proposer;
pub(crate) mod quorum;
pub(crate) mod read_index;
pub(crate) mod recovery;
pub(crate) mod token_check;

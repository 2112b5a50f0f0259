//! Elections, the leader's work, and linearizable reads.
//!
//! [`leader_setup`] prepares a new leader. [`proposer`] sends commands to the leader, whose
//! [`batcher`] puts waiting commands into log entries. [`commit_delay`] delays an entry if that
//! will fill it.

pub(crate) mod batcher;
mod check_quorum;
pub(crate) mod commit_delay;
pub(crate) mod forward_counters;
pub(crate) mod lag;
pub(crate) mod leader;
pub(crate) mod leader_setup;
pub(crate) mod leadership_transfer;
pub(crate) mod liveness;
pub(crate) mod monitor;
pub(crate) mod progress;
pub(crate) mod proposer;
pub(crate) mod quorum;
pub(crate) mod read_index;
pub(crate) mod recovery;
pub(crate) mod replication_lag;
pub(crate) mod token_check;

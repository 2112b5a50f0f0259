//! The errors of a replica.

use brama_core::command::reply::Refusal;

pub use crate::storage::start_error::StartError;

/// Why a command has no reply.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProposeError {
    /// No leader is known, or it changed before the command was appended. Nothing was changed, so
    /// the command may be proposed again.
    #[error("the cluster has no leader at the moment; nothing was changed, try again")]
    NoLeader,
    /// The command may have been appended, and may be applied at any time, or never. Only a report
    /// with a session can be repeated without being counted twice.
    #[error(
        "the outcome is unknown ({cause}): it may or may not take effect; only a report with a session can be retried safely"
    )]
    Unknown {
        /// Why the outcome is unknown.
        cause: String,
    },
    /// Too many commands wait on this node. Nothing was changed.
    #[error("this node has too many commands waiting; nothing was changed, try again")]
    Overloaded,
    /// The leader's disk is full, and no other node has a healthier one. Nothing was changed, so
    /// the command may be proposed again.
    #[error(
        "the leader's disk is full, and so are the others; nothing was changed, try again when there is free space"
    )]
    NoRoom,
    /// The command was refused. Nothing was changed.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The node is stopping. Nothing was changed.
    #[error("this node is stopping; nothing was changed, try another node")]
    Stopping,
    /// The caller's token was revoked, or has expired. Nothing was changed.
    #[error("the token was revoked, or has expired; nothing was changed")]
    TokenEnded,
}

impl ProposeError {
    pub(crate) fn unknown(cause: &str) -> Self {
        Self::Unknown {
            cause: cause.to_owned(),
        }
    }
}

/// Why a read is not possible.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// No leader could confirm that the state is up to date.
    #[error(
        "the cluster has no leader at the moment, so it cannot confirm that a read is up to date; try again, or use a local read"
    )]
    NoLeader,
    /// The local state did not contain the expected entries before the deadline.
    #[error("this node did not reach the requested state in time: {waiting_for}")]
    TimedOut {
        /// The expected state.
        waiting_for: String,
    },
    /// This node's disk and its journal are full. It does not replicate, so its state is old.
    #[error("the disk of this node is full, so it is not up to date; try another node, or a local read")]
    NoRoom,
    /// The node is stopping.
    #[error("this node is stopping; try another node")]
    Stopping,
}

/// Why a membership change or a leadership transfer failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// No leader is known. Nothing was changed.
    #[error("the cluster has no leader at the moment; nothing was changed, try again")]
    NoLeader,
    /// The change is not possible, with the reason.
    #[error("{0}")]
    Refused(String),
    /// The change was started, but its result is not known.
    #[error("the outcome is unknown: {0}; look at the cluster's status before trying again")]
    Unknown(String),
    /// The caller's token was revoked, or has expired. Nothing was changed.
    #[error("the token was revoked, or has expired; nothing was changed")]
    TokenEnded,
}

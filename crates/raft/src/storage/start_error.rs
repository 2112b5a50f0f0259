//! Why stored data cannot be opened, or a replica cannot start with it.

use super::data_dir::DataDirError;
use super::log_store::errors::LogError;
use super::state_store::SnapshotFileError;

/// Why a replica did not start. Each text says what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The data directory is damaged, or belongs to another node.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The log is damaged, or cannot be opened.
    #[error(transparent)]
    LogStore(#[from] LogError),
    /// The newest snapshot is damaged, or cannot be read.
    #[error(transparent)]
    Snapshot(#[from] SnapshotFileError),
    /// The address for nodes cannot be bound: it is in use, or not permitted.
    #[error("cannot listen for nodes at {address}")]
    Listen {
        /// `node.peer_listen`.
        address: std::net::SocketAddr,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The timing options or thresholds contradict each other.
    #[error("invalid options for consensus: {0}")]
    Options(String),
    /// Consensus could not start from the stored state.
    #[error("consensus cannot start: {0}")]
    Consensus(String),
}

//! Why a backup cannot be made, read or restored.

use std::io;
use std::path::{Path, PathBuf};

use brama_core::format::snapshot::SnapshotError;
use brama_history::StoreError;
use brama_raft::DataDirError;

/// Why a backup cannot be made, read or restored. Each message says what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The operating system returned an error.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The action that failed.
        action: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The file does not begin like a backup.
    #[error("{} is not a backup of Brama: give a file from `brama backup`, and unpack it if it is compressed", path.display())]
    NoBackup {
        /// The file.
        path: PathBuf,
    },
    /// The file differs from what was written.
    #[error("the backup {} is damaged: {problem}. Copy it again, or use another backup", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        problem: String,
    },
    /// A newer version wrote the file.
    #[error("the backup {} is from a newer version of Brama ({problem}): use that version", path.display())]
    Newer {
        /// The file.
        path: PathBuf,
        /// What this version does not know.
        problem: String,
    },
    /// The new data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The history cannot be read or written.
    #[error("cannot copy the history: {0}")]
    History(#[from] StoreError),
    /// A folder has no backup that can be restored.
    #[error("{} has no sound backup{}: `brama inspect` lists its files", path.display(), of_cluster.as_ref().map(|id| format!(" of cluster {id}")).unwrap_or_default())]
    NoneSound {
        /// The folder.
        path: PathBuf,
        /// The start of the cluster id that was asked for.
        of_cluster: Option<String>,
    },
    /// A folder has backups of several clusters. The newest can be of one that began empty.
    #[error(
        "{} has backups of several clusters: {}. Compare them with `brama inspect`, and give a file or --cluster-id",
        path.display(),
        clusters.join("; ")
    )]
    SeveralClusters {
        /// The folder.
        path: PathBuf,
        /// The id of each, with the time of its newest backup.
        clusters: Vec<String>,
    },
    /// The state machine refuses the first command of an empty cluster.
    #[error("cannot create a cluster with this configuration: {0}")]
    FirstCommand(#[source] brama_core::Refusal),
    /// The target of a recovery is its source, or inside it.
    #[error(
        "node.data_dir is in {}, which stays as it is: rename that directory first, or set another node.data_dir",
        path.display()
    )]
    SameDirectory {
        /// The source.
        path: PathBuf,
    },
    /// The files in `[security]` cannot be used.
    #[error("[security] is refused: {0}")]
    Security(Box<dyn std::error::Error + Send + Sync>),
}

impl BackupError {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Io {
            action,
            path: path.to_owned(),
            source,
        }
    }

    /// An error while the backup at `path` is read.
    pub(super) fn reading(path: &Path, error: SnapshotError) -> Self {
        let path = path.to_owned();
        match error {
            SnapshotError::Io(source) if source.kind() != io::ErrorKind::InvalidData => Self::Io {
                action: "read",
                path,
                source,
            },
            SnapshotError::Io(source) => Self::Damaged {
                path,
                problem: source.to_string(),
            },
            SnapshotError::Version { .. } | SnapshotError::FeatureLevel { .. } => Self::Newer {
                path,
                problem: error.to_string(),
            },
            error => Self::Damaged {
                path,
                problem: error.to_string(),
            },
        }
    }
}

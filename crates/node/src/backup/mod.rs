//! Backups, and new clusters from a backup or from the last node of a cluster.
//!
//! | file | purpose |
//! | --- | --- |
//! | [`format`](mod@format) | the bytes of a backup |
//! | [`source`] | makes a backup of a running node |
//! | [`draft`] | replaces a file only with a complete backup |
//! | [`schedule`] | regular backups |
//! | [`restore`](mod@restore) | prepares the data directory of a new cluster |

mod draft;
mod error;
mod format;
mod restore;
mod schedule;
mod source;

pub use brama_raft::StoppedNode;

pub use self::draft::Draft;
pub use self::error::BackupError;
pub use self::format::{Backup, Origin};
pub use self::restore::{NewCluster, recover, restore, running_members};
pub(crate) use self::schedule::Schedule;
pub(crate) use self::source::Source;

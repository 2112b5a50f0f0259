//! Backups, and new clusters from a backup or from the last node of a cluster.

pub(crate) mod draft;
mod error;
pub(crate) mod folder;
mod format;
mod restore;
mod source;

pub use brama_raft::{OldMember, StoppedNode, discard, is_data_dir};

pub use self::draft::{Draft, Kept, Published};
pub use self::error::BackupError;
pub(crate) use self::folder::found_without_data;
pub use self::folder::{Chosen, backups_in, newest_sound};
pub use self::format::{Backup, Origin, STANDARD_INPUT, Verified};
pub use self::restore::{
    NewCluster, PendingRestore, begin_empty, recover, restore, restore_copy, running_members,
    serving_majority,
};
pub(crate) use self::source::Source;

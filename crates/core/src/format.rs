//! How commands and the state are stored: log entries, snapshots and restored backups.

pub mod codec;
#[cfg(test)]
mod pinned;
pub mod restore;
pub mod snapshot;

//! The log of a stopped node. Reading it changes no file.

use std::path::Path;

use super::disk::Disk;
use super::errors::LogError;
use super::metadata::{Access, LogMetadata};
use super::{FILE_BYTES, LogIdentity};
use crate::types::{Entry, LogId};

/// Bytes of entries in one read.
const READ_BYTES: usize = 1024 * 1024;

/// All methods block.
pub(crate) struct ReadOnlyLog {
    disk: Disk,
    metadata: LogMetadata,
}

impl ReadOnlyLog {
    /// # Errors
    /// When acknowledged data is missing or damaged, or when it is another log.
    pub(crate) fn open(folder: &Path, identity: &LogIdentity) -> Result<Self, LogError> {
        let (disk, metadata) = Disk::open_for(Access::Read, folder, Some(identity), FILE_BYTES)?;
        Ok(Self { disk, metadata })
    }

    pub(crate) fn purged(&self) -> Option<LogId> {
        self.metadata.purged
    }

    /// Later entries may be committed, too.
    pub(crate) fn committed(&self) -> Option<LogId> {
        self.metadata.committed
    }

    /// Some entries from index `from` on. Empty at the end of the log.
    pub(crate) fn read(&self, from: u64) -> Result<Vec<Entry>, LogError> {
        let end = self.metadata.last.map_or(0, |last| last.index + 1);
        if from >= end {
            return Ok(Vec::new());
        }
        self.disk.read(from..end, READ_BYTES)
    }
}

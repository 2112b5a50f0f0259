//! Which file of the journal is written, and which one is next.
//!
//! A full file is used again when all its entries are purged, the oldest file first, so that the
//! rest of the journal has no gap. If none can be used again yet, a spare file is used, which
//! another thread creates in advance. If the disk has no space for a spare file, nothing is lost:
//! the current file already has all its blocks, and accepts what fits into it. The log is *stalled*
//! until there is space.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

use parking_lot::RwLock;

#[cfg(test)]
use super::SyncData;
use super::index::EntryIndex;
use super::journal::{self, Identity, JournalFile};
use super::{Access, damaged};
use crate::failpoints::{self, Point};
use crate::storage::log_store::errors::LogError;

/// The files of an open log, and the operations that wait for the next flush. Only the writer's
/// thread uses it.
pub(super) struct JournalFiles {
    folder: PathBuf,
    identity: Identity,
    /// Length of a new file. One for a larger group is longer.
    file_bytes: u64,
    /// In the order in which they were written. The last one is the current file. Never empty.
    files: Vec<JournalFile>,
    spare: Spare,
    slots: u32,
    /// Encoded operations since the last flush.
    pub(super) pending: Vec<u8>,
    /// Number of the newest durable metadata.
    newest: u64,
    /// Set if the disk was full when the newest group was written.
    refused: Option<LogError>,
    #[cfg(test)]
    is_full: bool,
    #[cfg(test)]
    wrap_sync: Option<WrapSync>,
}

#[cfg(test)]
type WrapSync = Box<dyn FnMut(Box<dyn SyncData>) -> Box<dyn SyncData> + Send>;

/// A file that was never used.
enum Spare {
    None,
    Making(JoinHandle<Result<JournalFile, LogError>>),
    Ready(JournalFile),
    Failed(LogError),
}

/// Opens the files in the folder. Returns them in the order in which they were written, and the
/// identity of the log.
///
/// # Errors
/// When a file is missing or damaged, or belongs to another log than `expected` or the first file.
pub(super) fn find(
    folder: &Path,
    expected: Option<&Identity>,
    access: Access,
) -> Result<(Vec<JournalFile>, Identity), LogError> {
    let failed = |error| LogError::io("list", folder, error);
    let mut slots = Vec::new();
    for file in fs::read_dir(folder).map_err(failed)? {
        let name = file.map_err(failed)?.file_name();
        let name = name.to_string_lossy();
        if let Some(slot) = journal::slot(&name) {
            slots.push(slot);
        } else if name.ends_with(journal::UNFINISHED) && access == Access::Write {
            // The process ended while it created this file.
            let path = folder.join(&*name);
            fs::remove_file(&path).map_err(|e| LogError::io("remove", path, e))?;
        }
    }
    slots.sort_unstable();
    let mut identity = expected.copied();
    let mut files = Vec::new();
    for (slot, expected) in slots.iter().zip(0..) {
        if *slot != expected {
            break;
        }
        let path = folder.join(journal::name(*slot));
        if path.metadata().map_or(0, |found| found.len()) == 0 {
            return Err(LogError::Missing { path });
        }
        let opened = JournalFile::open(folder, *slot, access).map_err(|e| LogError::io("open", &path, e))?;
        let Some((file, of)) = opened else {
            return Err(match JournalFile::newer_format(folder, *slot) {
                Ok(Some(found)) => LogError::NewerFormat {
                    path: folder.to_path_buf(),
                    found,
                    known: journal::FORMAT,
                },
                _ => damaged(&path, "it differs from what was written"),
            });
        };
        if *identity.get_or_insert(of) != of {
            return Err(LogError::OtherLog { path });
        }
        files.push(file);
    }
    let missing = |slot: usize| LogError::Missing {
        path: folder.join(journal::name(u32::try_from(slot).unwrap_or(u32::MAX))),
    };
    let Some(identity) = identity.filter(|_| files.len() == slots.len() && files.len() >= MIN_FILES) else {
        return Err(missing(files.len()));
    };
    files.sort_by_key(JournalFile::generation);
    Ok((files, identity))
}

impl JournalFiles {
    /// `files` are in order, not empty, and contain the log up to metadata number `newest`.
    pub(super) fn new(
        folder: &Path,
        identity: Identity,
        file_bytes: u64,
        files: Vec<JournalFile>,
        newest: u64,
    ) -> Self {
        Self {
            folder: folder.to_path_buf(),
            identity,
            file_bytes,
            slots: u32::try_from(files.len()).unwrap_or(u32::MAX),
            files,
            spare: Spare::None,
            pending: Vec::new(),
            newest,
            refused: None,
            #[cfg(test)]
            is_full: false,
            #[cfg(test)]
            wrap_sync: None,
        }
    }

    /// Makes the pending operations durable, up to metadata number `seq`. Returns the number of the
    /// file, and their position in it.
    pub(super) fn write(&mut self, seq: u64, index: &RwLock<EntryIndex>) -> Result<(u32, u64), LogError> {
        let length = self.pending.len();
        if self.files.last().is_none_or(|active| !active.has_space(length)) {
            self.rotate(length, index)?;
        }
        let Some(active) = self.files.last_mut() else {
            return Err(LogError::refused("no file is open for writing"));
        };
        let path = self.folder.join(journal::name(active.slot()));
        failpoints::pass(Point::WriteBefore);
        let written = active
            .write(&self.identity, self.newest, seq, &self.pending)
            .map_err(|e| LogError::io("write", &path, e))
            .and_then(|at| {
                active.sync().map_err(|e| LogError::io("sync", &path, e))?;
                Ok(at)
            });
        // A copy-on-write file system needs new blocks here, although the file has its full length.
        self.refused = written
            .as_ref()
            .err()
            .filter(|error| error.is_disk_full())
            .cloned();
        let at = written?;
        active.written(&self.pending);
        self.newest = seq;
        Ok((active.slot(), at))
    }

    /// Prepares the next file, and deletes one that is no longer needed.
    pub(super) fn prepare(&mut self, index: &RwLock<EntryIndex>) -> Result<(), LogError> {
        let begin = index.read().begin();
        self.shrink(begin, index)?;
        self.spare = match std::mem::replace(&mut self.spare, Spare::None) {
            Spare::Making(thread) if thread.is_finished() => self.finish_spare(thread),
            // A purge has freed a file.
            Spare::None | Spare::Failed(_) if self.is_reusable(begin) => Spare::None,
            Spare::None => Spare::Making(self.spawn_spare()?),
            spare => spare,
        };
        match &self.spare {
            Spare::Failed(error) if !error.is_disk_full() => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// Deletes a file whose entries are all purged, if there are many. It is the one with the
    /// highest number, so that the numbers have no gap. If it exists again after a power cut, it
    /// can be used again.
    fn shrink(&mut self, begin: u64, index: &RwLock<EntryIndex>) -> Result<(), LogError> {
        let full = &self.files[..self.files.len().saturating_sub(1)];
        if full.iter().filter(|file| file.is_purged(begin)).count() <= MAX_PURGED_FILES {
            return Ok(());
        }
        match std::mem::replace(&mut self.spare, Spare::None) {
            Spare::Ready(file) => self.files.insert(0, file),
            spare => self.spare = spare,
        }
        let highest = self.files.iter().position(|file| file.slot() + 1 == self.slots);
        let is_active = |at: &usize| at + 1 == self.files.len();
        let Some(at) = highest.filter(|at| !is_active(at) && self.files[*at].is_purged(begin)) else {
            return Ok(());
        };
        let file = self.files.remove(at);
        index.write().close(file.slot());
        let path = self.folder.join(journal::name(file.slot()));
        fs::remove_file(&path).map_err(|e| LogError::io("remove", path, e))?;
        self.slots -= 1;
        Ok(())
    }

    /// See [`Disk::stalled`](super::Disk::stalled).
    pub(super) fn stalled(&self) -> Option<(LogError, u64)> {
        if let Some(error) = &self.refused {
            return Some((error.clone(), 0));
        }
        match &self.spare {
            Spare::Failed(error) => Some((error.clone(), self.files.last().map_or(0, JournalFile::left))),
            _ => None,
        }
    }

    /// Creates a spare file, if that failed before.
    pub(super) fn retry_spare(&mut self) -> Result<(), LogError> {
        if matches!(self.spare, Spare::Failed(_)) {
            let making = self.spawn_spare()?;
            self.spare = self.finish_spare(making);
            if let Spare::Failed(error) = &self.spare {
                return Err(error.clone());
            }
        }
        Ok(())
    }

    /// Continues in the next file.
    fn rotate(&mut self, length: usize, index: &RwLock<EntryIndex>) -> Result<(), LogError> {
        let begin = index.read().begin();
        let oldest_holds = |files: &Self| files.files.first().is_some_and(|file| file.fits(length));
        let mut next = if self.is_reusable(begin) && oldest_holds(self) {
            self.files.remove(0)
        } else {
            match std::mem::replace(&mut self.spare, Spare::None) {
                Spare::Making(thread) => self.spare = self.finish_spare(thread),
                spare => self.spare = spare,
            }
            match std::mem::replace(&mut self.spare, Spare::None) {
                Spare::Ready(file) if file.fits(length) => file,
                Spare::Failed(error) => {
                    self.spare = Spare::Failed(error.clone());
                    return Err(error);
                }
                spare => {
                    self.spare = spare;
                    self.create_for(length)?
                }
            }
        };
        #[cfg(test)]
        if next.generation() == 0
            && let Some(wrap) = &mut self.wrap_sync
        {
            next.replace_sync(wrap);
        }
        let generation = self.files.last().map_or(0, JournalFile::generation) + 1;
        let path = self.folder.join(journal::name(next.slot()));
        // Waits for current readers. All entries in the file are purged, so there are no new ones.
        index.write().open(next.slot(), next.reader());
        next.begin(&self.identity, generation)
            .map_err(|e| LogError::io("write", path, e))?;
        self.files.push(next);
        Ok(())
    }

    /// Whether the oldest file has no entries that are needed.
    fn is_reusable(&self, begin: u64) -> bool {
        self.files.len() > 1 && self.files.first().is_some_and(|oldest| oldest.is_purged(begin))
    }

    /// Starts a thread that creates a file.
    fn spawn_spare(&mut self) -> Result<JoinHandle<Result<JournalFile, LogError>>, LogError> {
        let making = self.create(self.file_bytes);
        let thread = std::thread::Builder::new().name("log-file".into());
        let thread = thread
            .spawn(making)
            .map_err(|e| LogError::io("start a thread for", &self.folder, e))?;
        self.slots += 1;
        Ok(thread)
    }

    /// Joins that thread.
    fn finish_spare(&mut self, thread: JoinHandle<Result<JournalFile, LogError>>) -> Spare {
        let outcome = thread.join();
        let outcome =
            outcome.unwrap_or_else(|_| Err(LogError::refused("the thread that creates files panicked")));
        match outcome {
            Ok(file) => Spare::Ready(file),
            Err(error) => {
                // The number is used again. Without gaps, a missing file is detected.
                self.slots -= 1;
                Spare::Failed(error)
            }
        }
    }

    /// Creates a file for a group that is longer than a normal file.
    fn create_for(&mut self, length: usize) -> Result<JournalFile, LogError> {
        let file = self.create(journal::length_for(length).max(self.file_bytes))()?;
        self.slots += 1;
        Ok(file)
    }

    fn create(&self, bytes: u64) -> impl FnOnce() -> Result<JournalFile, LogError> + Send + 'static {
        let (folder, slot, identity) = (self.folder.clone(), self.slots, self.identity);
        #[cfg(test)]
        let is_full = self.is_full;
        #[cfg(not(test))]
        let is_full = false;
        move || {
            if is_full {
                let error = std::io::Error::from(std::io::ErrorKind::StorageFull);
                return Err(LogError::io("write", folder, error));
            }
            JournalFile::create(&folder, slot, &identity, bytes)
        }
    }

    #[cfg(test)]
    pub(super) fn replace_sync(&mut self, mut wrap: WrapSync) {
        // Files that were never used get it in `rotate`.
        for file in self.files.iter_mut().filter(|file| file.generation() > 0) {
            file.replace_sync(&mut wrap);
        }
        self.wrap_sync = Some(wrap);
    }

    #[cfg(test)]
    pub(super) fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
    }
}

impl Drop for JournalFiles {
    fn drop(&mut self) {
        // The folder may be opened again at once, so no thread may still create a file there.
        if let Spare::Making(thread) = std::mem::replace(&mut self.spare, Spare::None)
            && let Spare::Failed(error) = self.finish_spare(thread)
        {
            tracing::debug!(%error, "an error occurred while closing the log");
        }
    }
}

/// A new log has this number of files.
const MIN_FILES: usize = 2;
/// Number of purged files that are kept, to be used again.
const MAX_PURGED_FILES: usize = 3;

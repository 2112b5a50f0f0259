//! The log on disk: a journal of all operations, in files of fixed length that are overwritten in
//! place.
//!
//! ```text
//! <folder>/journal-0, journal-1, ...   see `journal`; one is current, the others full or unused
//! <folder>/durable-mark                see `metadata`
//! ```
//! A flush is one write and one `fdatasync`. No metadata of the file system has to be written,
//! because the files already have their length and their blocks. An index in memory contains the
//! location of each entry, about 16 bytes per entry, and is rebuilt from the files when the log is
//! opened. Entries are never moved: a file is used again when all its entries are purged.
//!
//! After a power cut, the last group may be incomplete or missing. It was never acknowledged. The
//! groups before it are complete, because each one was durable before the next one was written. So
//! everything else that is wrong is damage, and is reported.
//!
//! [`journal`] is a single file, [`rotation`] selects the current one, [`index`] locates entries,
//! and [`operations`] are the content of a group. docs/internals/storage.md explains why no
//! embedded database is used.

mod index;
mod journal;
mod operations;
mod rotation;

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use parking_lot::{Mutex, RwLock};

use brama_core::mutants::{self, Mutant};

use self::index::EntryIndex;
pub(super) use self::journal::Identity;
use self::journal::JournalFile;
use self::operations::Operation;
use self::rotation::JournalFiles;
use crate::failpoints::{self, Point};
use crate::storage::log_store::codec::{self, DecodeError};
use crate::storage::log_store::errors::LogError;
use crate::storage::log_store::metadata::{Access, DurableMark, LogMetadata, METADATA_VERSION};
use crate::types::Entry;

/// Makes a file durable. Tests replace it. A [`File`] uses `fdatasync`.
pub(super) trait SyncData: Send + Sync {
    /// Returns when everything that was written to the file is on the disk.
    fn sync_data(&self) -> io::Result<()>;
}

impl SyncData for File {
    fn sync_data(&self) -> io::Result<()> {
        failpoints::fallible(Point::FlushBefore)?;
        if !mutants::active(Mutant::NoFdatasync) {
            Self::sync_data(self)?;
        }
        failpoints::pass(Point::FlushAfter);
        Ok(())
    }
}

/// An open log folder. One thread writes, and any thread may read.
pub(super) struct Disk {
    folder: PathBuf,
    mark: DurableMark,
    files: Mutex<JournalFiles>,
    /// The durable entries. Locked while files are read, so that none is overwritten meanwhile.
    index: RwLock<EntryIndex>,
}

impl Disk {
    /// Creates an empty log in a folder that does not exist, and returns its identity. The content
    /// of the folder is durable then, but not the name of the folder.
    pub(super) fn create(folder: &Path, file_bytes: u64) -> Result<Identity, LogError> {
        fs::create_dir(folder).map_err(|e| LogError::io("create", folder, e))?;
        let mark = folder.join(MARK_FILE);
        DurableMark::create(&mark).map_err(|e| LogError::io("write", mark, e))?;
        let identity: Identity = rand::random();
        for slot in 0..2 {
            JournalFile::create(folder, slot, &identity, file_bytes)?;
        }
        sync_files(folder)?;
        Ok(identity)
    }

    /// Opens a log, and checks that it contains everything that was acknowledged.
    ///
    /// # Errors
    /// When something is missing or damaged, or when the log is not the `expected` one. Nothing was
    /// written then.
    pub(super) fn open(
        folder: &Path,
        expected: Option<&Identity>,
        file_bytes: u64,
    ) -> Result<(Self, LogMetadata), LogError> {
        Self::open_for(Access::Write, folder, expected, file_bytes)
    }

    /// As [`Disk::open`]. With [`Access::Read`], all writes fail.
    pub(super) fn open_for(
        access: Access,
        folder: &Path,
        expected: Option<&Identity>,
        file_bytes: u64,
    ) -> Result<(Self, LogMetadata), LogError> {
        let mark_path = folder.join(MARK_FILE);
        if mark_path.metadata().map_or(0, |found| found.len()) == 0 {
            return Err(LogError::Missing { path: mark_path });
        }
        let (mark, durable) =
            DurableMark::open(&mark_path, access).map_err(|e| LogError::io("open", &mark_path, e))?;
        let durable = durable.ok_or_else(|| damaged(&mark_path, "it differs from what was written"))?;

        let (found, identity) = rotation::find(folder, expected, access)?;
        let mut replay = Replay::default();
        let mut newest = None;
        let mut files = Vec::new();
        for mut file in found {
            let path = folder.join(journal::name(file.slot()));
            let content = fs::read(&path).map_err(|e| LogError::io("read", &path, e))?;
            let groups = file.groups(&content, &identity);
            for group in &groups {
                replay.group(group, &mut file, &path)?;
            }
            newest = groups.last().map(|group| file.found(&content, group)).or(newest);
            files.push(file);
        }
        let (metadata, index) = replay.finish(folder)?;
        if metadata.seq < durable {
            let what = format!(
                "write {durable} was durable, but the newest one found is write {}",
                metadata.seq
            );
            return Err(damaged(folder, what));
        }
        // What the last process wrote may still be only in the memory of the kernel. From now on
        // other nodes rely on it, so it is synced. If a sync had failed, the kernel treats the
        // newest group as written, and would not write it again. So that group is written once
        // more.
        if access == Access::Write {
            if let Some(newest) = newest {
                newest.rewrite().map_err(|e| LogError::io("write", folder, e))?;
            }
            sync_files(folder)?;
        }
        let files = JournalFiles::new(folder, identity, file_bytes, files, metadata.seq);
        let disk = Self {
            folder: folder.to_path_buf(),
            mark,
            files: Mutex::new(files),
            index: RwLock::new(index),
        };
        Ok((disk, metadata))
    }

    /// Appends entries. They are durable after the next [`Disk::commit`].
    pub(super) fn append(&self, entries: &[Entry]) -> Result<(), LogError> {
        let mut files = self.files.lock();
        entries
            .iter()
            .try_for_each(|entry| operations::push_entry(&mut files.pending, entry))
            .map_err(LogError::refused)
    }

    /// Removes all entries from index `from` on. Write metadata without them first.
    pub(super) fn remove_from(&self, from: u64) {
        operations::push_remove_from(&mut self.files.lock().pending, from);
    }

    /// Removes all entries before index `begin`. Write metadata with this beginning first.
    pub(super) fn remove_before(&self, begin: u64) {
        operations::push_remove_before(&mut self.files.lock().pending, begin);
    }

    /// Writes the metadata. It is durable after the next [`Disk::commit`], with everything before
    /// it.
    pub(super) fn write_metadata(&self, metadata: &LogMetadata) -> Result<(), LogError> {
        let bytes = metadata.encode().map_err(LogError::refused)?;
        operations::push_metadata(&mut self.files.lock().pending, &bytes).map_err(LogError::refused)
    }

    /// Makes all pending operations durable, up to the metadata with number `seq`, which is the
    /// last of them. Afterwards the entries can be read.
    ///
    /// # Errors
    /// After [`LogError::is_disk_full`] call this again: the operations are still pending.
    pub(super) fn commit(&self, seq: u64) -> Result<(), LogError> {
        let mut files = self.files.lock();
        // A gap on disk could not be repaired.
        let parsed = operations::parse(&files.pending)
            .map(|operation| operation.ok_or_else(|| LogError::refused("a malformed operation")))
            .collect::<Result<Vec<_>, _>>()?;
        self.index.read().check(&parsed).map_err(LogError::refused)?;
        let (slot, at) = files.write(seq, &self.index)?;
        let mut index = self.index.write();
        for operation in operations::parse(&files.pending).flatten() {
            index.apply(operation, slot, at).map_err(LogError::refused)?;
        }
        drop(index);
        files.pending.clear();
        files.prepare(&self.index)?;
        drop(files);
        self.mark
            .write(seq)
            .map_err(|e| LogError::io("write", self.folder.join(MARK_FILE), e))
    }

    /// Why there is no next file, and how many bytes still fit into the current one. `None` if
    /// there is a next file.
    pub(super) fn stalled(&self) -> Option<(LogError, u64)> {
        self.files.lock().stalled()
    }

    /// Creates the next file, if that failed before.
    ///
    /// # Errors
    /// When it fails again, for example because the disk is still full.
    pub(super) fn create_next_file(&self) -> Result<(), LogError> {
        self.files.lock().retry_spare()
    }

    /// Makes the mark durable. Call this last.
    pub(super) fn sync_mark(&self) -> Result<(), LogError> {
        self.mark
            .sync()
            .map_err(|e| LogError::io("sync", self.folder.join(MARK_FILE), e))
    }

    /// The durable entries of a range, up to about `max_bytes`, but at least one. Entries may be
    /// missing at the end. The caller knows whether they should exist.
    pub(super) fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<Entry>, LogError> {
        let index = self.index.read();
        let mut entries = Vec::new();
        let mut bytes = 0;
        for (number, location) in index.range(range) {
            if bytes >= max_bytes {
                break;
            }
            let path = || self.folder.join(journal::name(location.slot));
            let mut frame = vec![0; location.length as usize];
            let file = index
                .file(location.slot)
                .ok_or_else(|| damaged(path(), "the file is not open"))?;
            std::os::unix::fs::FileExt::read_exact_at(&**file, &mut frame, u64::from(location.at))
                .map_err(|e| LogError::io("read", path(), e))?;
            let entry = codec::decode(number, &frame).map_err(|e| unreadable(&path(), e))?;
            bytes += codec::weight(&entry);
            entries.push(entry);
        }
        Ok(entries)
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }
}

/// For tests.
#[cfg(test)]
impl Disk {
    pub(super) fn replace_sync(
        &self,
        wrap: impl FnMut(Box<dyn SyncData>) -> Box<dyn SyncData> + Send + 'static,
    ) {
        self.files.lock().replace_sync(Box::new(wrap));
    }

    /// Simulates a full disk: no file can be created.
    pub(super) fn set_full(&self, full: bool) {
        self.files.lock().set_full(full);
    }
}

/// Rebuilds the log from the groups of the journal.
#[derive(Default)]
struct Replay {
    metadata: Option<LogMetadata>,
    index: EntryIndex,
    /// The newest place where groups are missing.
    gap: Option<(PathBuf, String)>,
}

impl Replay {
    /// Applies a group. If it does not follow the one before, the replay starts again: all entries
    /// before the gap may be purged. (After a power cut, a file that was about to be used again can
    /// be in this state.)
    ///
    /// # Errors
    /// When the group is damaged.
    fn group(
        &mut self,
        group: &journal::Group<'_>,
        file: &mut JournalFile,
        path: &Path,
    ) -> Result<(), LogError> {
        if let Some(metadata) = self
            .metadata
            .as_ref()
            .filter(|metadata| metadata.seq != group.before)
        {
            let what = format!(
                "write {} is followed by one that belongs after write {}",
                metadata.seq, group.before
            );
            self.gap = Some((path.to_path_buf(), what));
            self.index = EntryIndex::default();
            self.metadata = None;
        }
        for operation in operations::parse(group.operations) {
            let operation = operation.ok_or_else(|| damaged(path, "a group is unreadable"))?;
            match operation {
                Operation::Metadata(bytes) => self.metadata = Some(decode_metadata(bytes, path)?),
                Operation::Entry { index, frame, .. } => {
                    codec::decode(index, frame).map_err(|e| unreadable(path, e))?;
                    file.note_entry(index);
                }
                Operation::RemoveFrom(_) | Operation::RemoveBefore(_) => {}
            }
            self.index
                .apply(operation, file.slot(), group.at)
                .map_err(|what| damaged(path, what))?;
        }
        let Some(metadata) = self
            .metadata
            .as_ref()
            .filter(|metadata| metadata.seq == group.after)
        else {
            return Err(damaged(path, "a group does not end with its metadata"));
        };
        // The next group may begin here, as it may after this log is opened.
        self.index.remove_before(metadata.begin);
        self.index.open(file.slot(), file.reader());
        Ok(())
    }

    /// # Errors
    /// When entries are missing that the metadata contains.
    fn finish(self, folder: &Path) -> Result<(LogMetadata, EntryIndex), LogError> {
        let metadata = self.metadata.unwrap_or_default();
        if !metadata.begins_where_it_was_purged() {
            let what = format!(
                "it begins at entry {}, but was not purged up to there",
                metadata.begin
            );
            return Err(damaged(folder, what));
        }
        let expected = metadata.last.map_or(metadata.begin, |last| last.index + 1);
        let found = (self.index.begin(), self.index.next());
        if found != (metadata.begin, expected.max(metadata.begin)) {
            if let Some((path, what)) = self.gap {
                return Err(damaged(path, what));
            }
            let what = format!(
                "it has entries {}..{}, but {}..{expected} were durable",
                found.0, found.1, metadata.begin
            );
            return Err(damaged(folder, what));
        }
        Ok((metadata, self.index))
    }
}

fn decode_metadata(bytes: &[u8], path: &Path) -> Result<LogMetadata, LogError> {
    LogMetadata::decode(bytes).map_err(|version| match version {
        Some(found) => LogError::NewerFormat {
            path: path.to_path_buf(),
            found,
            known: METADATA_VERSION,
        },
        None => damaged(path, "the metadata differs from what was written"),
    })
}

fn unreadable(path: &Path, error: DecodeError) -> LogError {
    match error {
        DecodeError::Damaged(what) => damaged(path, what),
        DecodeError::Newer(found) => LogError::NewerFormat {
            path: path.to_path_buf(),
            found,
            known: codec::ENTRY_VERSION,
        },
    }
}

fn damaged(path: impl Into<PathBuf>, what: impl Into<String>) -> LogError {
    LogError::Damaged {
        path: path.into(),
        what: what.into(),
    }
}

/// Makes all files in the folder and their names durable.
fn sync_files(folder: &Path) -> Result<(), LogError> {
    let failed = |error| LogError::io("sync", folder, error);
    for file in fs::read_dir(folder).map_err(failed)? {
        let path = file.map_err(failed)?.path();
        File::open(&path)
            .and_then(|file| file.sync_all())
            .map_err(|e| LogError::io("sync", path, e))?;
    }
    sync_folder(folder)
}

/// Makes the names in the folder durable.
fn sync_folder(folder: &Path) -> Result<(), LogError> {
    File::open(folder)
        .and_then(|folder| folder.sync_all())
        .map_err(|e| LogError::io("sync", folder, e))
}

const MARK_FILE: &str = "durable-mark";

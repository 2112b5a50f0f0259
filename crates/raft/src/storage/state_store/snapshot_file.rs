//! Snapshots as files.
//!
//! `<index, 20 digits>-<term>.snapshot` contains a magic number, the length, the checksum and the
//! bytes of a JSON header, and then the state as the core encodes it, with its own version and
//! checksum. The names sort by index. A file with such a name is complete: it was written under
//! another name, synced, and renamed.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use brama_core::format::snapshot::{Frozen, SnapshotError};

use super::SnapshotHead;
use crate::failpoints::{self, Point};
use crate::storage::{formats, free_space};
use crate::types::LogId;

const MAGIC: &[u8; 8] = b"BRAMASN1";
const SUFFIX: &str = ".snapshot";
const TEMPORARY: &str = ".tmp";
const MAX_HEAD_BYTES: u32 = 16 * 1024 * 1024;

/// Why a snapshot cannot be used. Each message contains the file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotFileError {
    /// The operating system returned an error.
    #[error("cannot {what} {}: {source}", path.display())]
    Io {
        /// The action that failed.
        what: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// No snapshot exists, or only one that is too old.
    #[error(
        "no snapshot in {} covers the log up to entry {purged} (found: {}), and those entries were purged: \
         restore the missing file, or {ADVICE}",
        path.display(),
        found.map_or_else(|| "none".to_owned(), |found| format!("one up to entry {found}"))
    )]
    Missing {
        /// The folder of snapshots.
        path: PathBuf,
        /// The log begins after this entry.
        purged: u64,
        /// The last entry that the newest snapshot covers.
        found: Option<u64>,
    },
    /// The file differs from what was written.
    #[error(
        "the snapshot {} is damaged: {problem}. The log that it covers was purged, so nothing can replace it: \
         {ADVICE}",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        problem: String,
    },
    /// Another version of Brama wrote it. The file is not damaged.
    #[error("the snapshot {} is of another version of Brama: {source}. {}", path.display(), advice(source))]
    OtherVersion {
        /// The file.
        path: PathBuf,
        /// The error that names the snapshot's version.
        source: SnapshotError,
    },
}

fn advice(version: &SnapshotError) -> String {
    match version {
        SnapshotError::Version { .. } | SnapshotError::FeatureLevel { .. } => {
            "Start a newer one on this data directory".to_owned()
        }
        _ => format!("Start the build that wrote it; or, to go on with this one, {ADVICE}"),
    }
}

const ADVICE: &str = "stop this node, move its whole data directory away, and join the cluster again under a new node id \
     (the old id must not come back without its data: it could vote twice)";

impl SnapshotFileError {
    /// Whether the disk is full, which is temporary.
    pub(crate) fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if free_space::is_disk_full(source))
    }
}

/// A complete snapshot on disk. It can be read even after a newer one has replaced it. Cheap to
/// clone.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotFile {
    path: PathBuf,
    file: Arc<File>,
    bytes: u64,
    checksum: u64,
}

/// Opens the newest snapshot in `folder`, and deletes incomplete ones of earlier processes.
pub(crate) fn newest(folder: &Path) -> Result<Option<SnapshotFile>, SnapshotFileError> {
    fs::create_dir_all(folder).map_err(io_error("create", folder))?;
    for path in files(folder, TEMPORARY)? {
        fs::remove_file(&path).map_err(io_error("remove", &path))?;
    }
    // The process that renamed the newest snapshot may have been killed before it could sync the
    // folder. From now on the log that it covers can be purged.
    sync_folder(folder)?;
    find_newest(folder)
}

/// Opens the newest snapshot in `folder`, and changes nothing.
pub(super) fn find_newest(folder: &Path) -> Result<Option<SnapshotFile>, SnapshotFileError> {
    let newest = files(folder, SUFFIX)?.into_iter().max();
    newest.map(SnapshotFile::open).transpose()
}

fn files(folder: &Path, suffix: &str) -> Result<Vec<PathBuf>, SnapshotFileError> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder).map_err(io_error("list", folder))? {
        let entry = entry.map_err(io_error("list", folder))?;
        if entry.file_name().to_string_lossy().ends_with(suffix) {
            paths.push(entry.path());
        }
    }
    Ok(paths)
}

impl SnapshotFile {
    /// Writes a snapshot durably, and then deletes older ones.
    ///
    /// # Errors
    /// When that fails. Nothing of the new snapshot is left then.
    pub(crate) fn write(
        folder: &Path,
        head: &SnapshotHead,
        state: &Frozen,
    ) -> Result<Self, SnapshotFileError> {
        failpoints::pass(Point::SnapshotBefore);
        let file = Self::write_temporary(folder, head, state)?;
        let path = file.path.clone();
        file.publish(folder, head.meta.last_log_id)
            .inspect_err(|_| discard(&path))
    }

    /// Writes a snapshot that counts only after [`SnapshotFile::publish`].
    pub(crate) fn write_temporary(
        folder: &Path,
        head: &SnapshotHead,
        state: &Frozen,
    ) -> Result<Self, SnapshotFileError> {
        let path = folder.join(format!("build-{:032x}{TEMPORARY}", rand::random::<u128>()));
        Self::write_to(&path, head, state).inspect_err(|_| discard(&path))
    }

    fn write_to(path: &Path, head: &SnapshotHead, state: &Frozen) -> Result<Self, SnapshotFileError> {
        let file = File::create(path).map_err(io_error("create", path))?;
        let mut out = BufWriter::with_capacity(1 << 20, &file);
        let json = formats::encode_snapshot_head(head);
        let written = (|| {
            out.write_all(MAGIC)?;
            out.write_all(&(json.len() as u32).to_be_bytes())?;
            out.write_all(&xxh3_64(&json).to_be_bytes())?;
            out.write_all(&json)?;
            state.write_to(&mut out)?;
            out.flush()?;
            drop(out);
            file.sync_all()
        })();
        written.map_err(io_error("write", path))?;
        Self::open(path.to_owned())
    }

    /// Gives a complete temporary file its final name, and deletes older snapshots. Both are
    /// durable then.
    pub(crate) fn publish(self, folder: &Path, last: Option<LogId>) -> Result<Self, SnapshotFileError> {
        let path = folder.join(name(last));
        if path != self.path {
            failpoints::pass(Point::RenameBefore);
            fs::rename(&self.path, &path).map_err(io_error("rename", &self.path))?;
            sync_folder(folder)?;
            failpoints::pass(Point::RenameAfter);
        }
        for other in files(folder, SUFFIX)? {
            // A snapshot with a higher index was installed while this one was built.
            if other < path {
                match fs::remove_file(&other) {
                    // A snapshot can be built while one is installed. Both delete older ones.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    removed => removed.map_err(io_error("remove", &other))?,
                }
            }
        }
        Ok(Self { path, ..self })
    }

    /// Checks that the name matches the content. The newest snapshot is found by its name.
    ///
    /// # Errors
    /// When it does not match.
    pub(super) fn check_name(&self, last: Option<LogId>) -> Result<(), SnapshotFileError> {
        let expected = name(last);
        if self.path.file_name().is_some_and(|name| *name == *expected) {
            return Ok(());
        }
        Err(self.damaged(format!("its name should be {expected}")))
    }

    /// Reads and checks the header and the state.
    pub(crate) fn load(&self) -> Result<(SnapshotHead, Frozen), SnapshotFileError> {
        let (head, mut input) = self.read_head()?;
        let state = Frozen::read_from(&mut input).map_err(|error| self.unreadable(error))?;
        Ok((head, state))
    }

    /// Checks that this program supports the version of the state.
    pub(crate) fn check_level(&self) -> Result<(), SnapshotFileError> {
        let (_, mut input) = self.read_head()?;
        Frozen::check_level(&mut input).map_err(|error| self.unreadable(error))
    }

    /// Reads the header, and returns a reader for the state after it.
    fn read_head(&self) -> Result<(SnapshotHead, BufReader<File>), SnapshotFileError> {
        let damaged = |problem| self.damaged(problem);
        let file = File::open(&self.path).map_err(io_error("open", &self.path))?;
        let mut input = BufReader::with_capacity(1 << 20, file);
        let mut prefix = [0_u8; 20];
        input
            .read_exact(&mut prefix)
            .map_err(|error| damaged(format!("its header cannot be read ({error})")))?;
        let (magic, rest) = prefix.split_at(8);
        if magic != MAGIC {
            return Err(damaged("it has no snapshot header".into()));
        }
        let number = |bytes: &[u8]| bytes.iter().fold(0_u64, |n, &byte| n << 8 | u64::from(byte));
        let (length, checksum) = (number(&rest[..4]), number(&rest[4..]));
        if length > u64::from(MAX_HEAD_BYTES) {
            return Err(damaged(format!(
                "its header has an invalid length of {length} bytes"
            )));
        }
        let mut json = vec![0; length as usize];
        input
            .read_exact(&mut json)
            .map_err(|error| damaged(format!("its header cannot be read ({error})")))?;
        if xxh3_64(&json) != checksum {
            return Err(damaged("its header has a wrong checksum".into()));
        }
        let head = formats::decode_snapshot_head(&json)
            .map_err(|error| damaged(format!("its header is unreadable ({error})")))?;
        Ok((head, input))
    }

    fn unreadable(&self, error: SnapshotError) -> SnapshotFileError {
        match error {
            source @ (SnapshotError::Version { .. }
            | SnapshotError::FeatureLevel { .. }
            | SnapshotError::Outdated { .. }) => SnapshotFileError::OtherVersion {
                path: self.path.clone(),
                source,
            },
            error => self.damaged(error.to_string()),
        }
    }

    pub(super) fn damaged(&self, problem: String) -> SnapshotFileError {
        SnapshotFileError::Damaged {
            path: self.path.clone(),
            problem,
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn checksum(&self) -> u64 {
        self.checksum
    }

    /// The bytes at `offset`, up to `size`. Fewer at the end of the file, and none after it.
    /// Blocks.
    pub(crate) fn read_chunk(&self, offset: u64, size: usize) -> io::Result<Bytes> {
        use std::os::unix::fs::FileExt;
        let left = usize::try_from(self.bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut chunk = vec![0; size.min(left)];
        self.file.read_exact_at(&mut chunk, offset)?;
        Ok(Bytes::from(chunk))
    }

    fn open(path: PathBuf) -> Result<Self, SnapshotFileError> {
        let mut file = File::open(&path).map_err(io_error("open", &path))?;
        let mut hash = Xxh3::new();
        let mut buffer = vec![0; 1 << 20];
        let mut bytes = 0;
        loop {
            match file.read(&mut buffer).map_err(io_error("read", &path))? {
                0 => break,
                n => {
                    hash.update(&buffer[..n]);
                    bytes += n as u64;
                }
            }
        }
        file.seek(SeekFrom::Start(0)).map_err(io_error("read", &path))?;
        Ok(Self {
            path,
            file: Arc::new(file),
            bytes,
            checksum: hash.digest(),
        })
    }
}

/// A snapshot that is being received from the leader. All methods block.
pub(crate) struct IncomingSnapshot {
    path: PathBuf,
    file: BufWriter<File>,
    hash: Xxh3,
    bytes: u64,
    expected: (u64, u64),
    finished: bool,
}

impl IncomingSnapshot {
    /// Starts to receive a snapshot of this length and checksum.
    pub(crate) fn begin(folder: &Path, bytes: u64, checksum: u64) -> Result<Self, SnapshotFileError> {
        let path = folder.join(format!("incoming-{:032x}{TEMPORARY}", rand::random::<u128>()));
        let file = File::create(&path).map_err(io_error("create", &path))?;
        let file = BufWriter::with_capacity(1 << 20, file);
        Ok(Self {
            path,
            file,
            hash: Xxh3::new(),
            bytes: 0,
            expected: (bytes, checksum),
            finished: false,
        })
    }

    pub(crate) fn write(&mut self, data: &[u8]) -> Result<(), SnapshotFileError> {
        self.bytes += data.len() as u64;
        if self.bytes > self.expected.0 {
            return Err(self.damaged(format!(
                "received more than the announced {} bytes",
                self.expected.0
            )));
        }
        self.hash.update(data);
        self.file.write_all(data).map_err(io_error("write", &self.path))
    }

    /// Completes the file and makes it durable.
    pub(crate) fn finish(mut self) -> Result<SnapshotFile, SnapshotFileError> {
        if (self.bytes, self.hash.digest()) != self.expected {
            return Err(self.damaged(format!(
                "the received {} bytes differ from the announced snapshot",
                self.bytes
            )));
        }
        self.file.flush().map_err(io_error("write", &self.path))?;
        self.file
            .get_ref()
            .sync_all()
            .map_err(io_error("sync", &self.path))?;
        let file = SnapshotFile::open(self.path.clone())?;
        self.finished = true;
        Ok(file)
    }

    fn damaged(&self, problem: String) -> SnapshotFileError {
        SnapshotFileError::Damaged {
            path: self.path.clone(),
            problem,
        }
    }
}

impl Drop for IncomingSnapshot {
    fn drop(&mut self) {
        if !self.finished {
            discard(&self.path);
        }
    }
}

/// Deletes an incomplete snapshot. If this fails, the next start deletes it.
fn discard(path: &Path) {
    let _ = fs::remove_file(path);
}

/// The name of a snapshot that covers the log up to this entry.
fn name(last: Option<LogId>) -> String {
    let (index, term) = last.map_or((0, 0), |log_id| (log_id.index, log_id.leader_id.term));
    format!("{index:020}-{term}{SUFFIX}")
}

/// Makes renamed and deleted files in a folder durable.
fn sync_folder(folder: &Path) -> Result<(), SnapshotFileError> {
    File::open(folder)
        .and_then(|folder| folder.sync_all())
        .map_err(io_error("sync", folder))
}

fn io_error<'a>(
    what: &'static str,
    path: &'a Path,
) -> impl FnOnce(io::Error) -> SnapshotFileError + Copy + 'a {
    move |source| SnapshotFileError::Io {
        what,
        path: path.to_owned(),
        source,
    }
}

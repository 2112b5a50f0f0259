//! The bytes of a backup. This is a released format: every later version reads it.
//!
//! ```text
//! "BRAMABAK" · origin · state .. · history .. · end
//! record: kind (1) · length (4) · content · checksum (8)
//! ```
//!
//! Numbers in parentheses are sizes in bytes, and integers are big-endian. The checksum is the xxh3
//! of the record, with the checksum before it as the seed. So a missing or moved record is damage,
//! too. The origin is JSON, the state is a snapshot of the core in pieces, and each record of
//! history is a [`Part`].

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use brama_core::ClusterTime;
use brama_core::format::snapshot::Frozen;
use brama_history::Part;
use brama_raft::OldMember;

use super::BackupError;

/// The path that stands for standard input.
pub const STANDARD_INPUT: &str = "-";

const MAGIC: &[u8; 8] = b"BRAMABAK";
const VERSION: u32 = 1;
const PREFIX_BYTES: usize = 5;
/// The size of a piece of the state.
const PIECE_BYTES: usize = 256 * 1024;
/// No record is longer, so a damaged length cannot cause a large allocation.
const MAX_RECORD_BYTES: usize = 16 * 1024 * 1024;

const ORIGIN: u8 = b'O';
const STATE: u8 = b'S';
const HISTORY: u8 = b'H';
const END: u8 = b'E';

/// Where and when a backup was made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The name of the cluster.
    pub cluster_name: String,
    /// The node.
    pub node_id: u64,
    /// The node's version of Brama.
    pub version: String,
    /// Up to when the state is complete: cluster time, in microseconds since 1970. Brama 0.7 wrote
    /// the time of the request instead, so use [`Backup::time`].
    pub time_us: u64,
    /// Whether the backup has the history of the node.
    pub with_history: bool,
    /// Whether a majority has confirmed that the state is current. Brama 0.7 wrote neither this
    /// nor the following fields.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub had_majority: Option<bool>,
    /// The cluster id of the state. With the revision, it orders backups that are not read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The revision of the state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The members of the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<OldMember>,
}

impl Origin {
    /// Reads the start of a backup, and does not verify the rest. Errors name `path`. Blocks.
    ///
    /// # Errors
    /// If the input is no backup, or its start is damaged.
    pub fn read(input: impl Read, path: &Path) -> Result<Self, BackupError> {
        Reader::new(input, &mut |_| {}).origin(path)
    }
}

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    format_version: u32,
    #[serde(flatten)]
    content: T,
}

/// The origin of any version.
#[derive(Deserialize)]
struct Unknown {}

/// Writes a backup: the state, then any history, then the end.
pub(super) struct Writer<W> {
    out: W,
    checksum: u64,
}

impl<W: Write> Writer<W> {
    pub(super) fn begin(mut out: W, origin: &Origin) -> io::Result<Self> {
        out.write_all(MAGIC)?;
        let mut writer = Self { out, checksum: 0 };
        let origin = Versioned {
            format_version: VERSION,
            content: origin,
        };
        writer.record(ORIGIN, &serde_json::to_vec(&origin)?)?;
        Ok(writer)
    }

    pub(super) fn state(&mut self, state: &Frozen) -> io::Result<()> {
        let mut pieces = BufWriter::with_capacity(PIECE_BYTES, StateWriter(self));
        state.write_to(&mut pieces)?;
        pieces.flush()
    }

    pub(super) fn history(&mut self, part: &Part) -> io::Result<()> {
        self.record(HISTORY, &part.encode())
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }

    pub(super) fn end(mut self) -> io::Result<()> {
        self.record(END, &[])?;
        self.out.flush()
    }

    fn record(&mut self, kind: u8, content: &[u8]) -> io::Result<()> {
        if content.len() > MAX_RECORD_BYTES {
            return Err(io::Error::other(format!(
                "a record has {} bytes, which is too long",
                content.len()
            )));
        }
        let mut record = [&[kind][..], &(content.len() as u32).to_be_bytes(), content].concat();
        self.checksum = xxh3_64_with_seed(&record, self.checksum);
        record.extend(self.checksum.to_be_bytes());
        self.out.write_all(&record)
    }
}

/// Each write is a record of at most [`PIECE_BYTES`].
struct StateWriter<'a, W>(&'a mut Writer<W>);

impl<W: Write> Write for StateWriter<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE_BYTES)];
        self.0.record(STATE, piece).map(|()| piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The content of a backup file, without its history.
#[derive(Debug)]
pub struct Backup {
    /// Where and when it was made.
    pub origin: Origin,
    /// The replicated state.
    pub state: Frozen,
    /// The number of minutes in its history.
    pub history_minutes: u64,
    /// The size of the file.
    pub bytes: u64,
}

impl Backup {
    /// Up to when the state is complete. A backup of Brama 0.7 does not say whether its node was
    /// current, so only the time of its last log entry is certain.
    pub fn time(&self) -> ClusterTime {
        match self.origin.had_majority {
            Some(_) => ClusterTime::from_micros(self.origin.time_us),
            None => self.state.reader().time(),
        }
    }

    /// Reads and verifies a whole file, or [`STANDARD_INPUT`]. `progress` gets the share that is
    /// read, from 0 to 1. Blocks.
    ///
    /// # Errors
    /// If the file is no backup, is damaged, or cannot be read.
    pub fn read(path: &Path, progress: &mut dyn FnMut(f64)) -> Result<Self, BackupError> {
        Self::read_with_history(path, progress, &mut |_| Ok(()))
    }

    /// As [`Backup::read`]. `visit` gets the parts of the history.
    pub(super) fn read_with_history(
        path: &Path,
        progress: &mut dyn FnMut(f64),
        visit: &mut dyn FnMut(Part) -> Result<(), BackupError>,
    ) -> Result<Self, BackupError> {
        let (file, length, path): (Box<dyn Read>, _, _) = if path == Path::new(STANDARD_INPUT) {
            (Box::new(io::stdin()), 0, Path::new("(standard input)"))
        } else {
            let file = File::open(path).map_err(BackupError::io("open", path))?;
            let length = file.metadata().map_err(BackupError::io("open", path))?.len();
            (Box::new(file), length, path)
        };
        let mut progress = |read: u64| progress(read as f64 / length.max(read) as f64);
        let mut reader = Reader::new(BufReader::new(file), &mut progress);
        let failed = |error: io::Error| BackupError::reading(path, error.into());
        let origin = reader.origin(path)?;
        let state = Frozen::read_from(&mut reader).map_err(|error| BackupError::reading(path, error))?;
        let mut history_minutes = 0;
        while let Some(part) = reader.history().map_err(failed)? {
            if let Part::Minutes(minutes) = &part {
                history_minutes += minutes.len() as u64;
            }
            visit(part)?;
        }
        Ok(Self {
            origin,
            state,
            history_minutes,
            bytes: reader.position,
        })
    }
}

/// A backup whose checksums are right.
#[derive(Debug)]
pub enum Verified {
    /// This version has read all of it.
    Known(Box<Backup>),
    /// The backup's state is from a newer version, so only that version can restore it.
    Newer {
        /// Where and when it was made.
        origin: Origin,
        /// The size of the file.
        bytes: u64,
    },
}

impl Verified {
    /// As [`Backup::read`] for a file, but of a newer state it checks only the records.
    ///
    /// # Errors
    /// If the file is no backup, is damaged, cannot be read, or has records of a newer format.
    pub fn read(path: &Path, progress: &mut dyn FnMut(f64)) -> Result<Self, BackupError> {
        match Backup::read(path, progress) {
            Err(BackupError::Newer { .. }) => {}
            read => return read.map(|backup| Self::Known(Box::new(backup))),
        }
        let file = File::open(path).map_err(BackupError::io("open", path))?;
        let mut no_progress = |_| {};
        let mut reader = Reader::new(BufReader::new(file), &mut no_progress);
        let origin = reader.origin(path)?;
        let skipped = reader.skip_to_end();
        skipped.map_err(|error| BackupError::reading(path, error.into()))?;
        Ok(Self::Newer {
            origin,
            bytes: reader.position,
        })
    }

    /// Where and when it was made.
    pub fn origin(&self) -> &Origin {
        match self {
            Self::Known(backup) => &backup.origin,
            Self::Newer { origin, .. } => origin,
        }
    }
}

/// Reads records. As a [`Read`], it returns the bytes of the state.
struct Reader<'a, R> {
    input: R,
    progress: &'a mut dyn FnMut(u64),
    position: u64,
    checksum: u64,
    /// The content of the last record.
    content: io::Cursor<Vec<u8>>,
}

fn damage(problem: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem.into())
}

impl<'a, R: Read> Reader<'a, R> {
    fn new(input: R, progress: &'a mut dyn FnMut(u64)) -> Self {
        Self {
            input,
            progress,
            position: 0,
            checksum: 0,
            content: io::Cursor::default(),
        }
    }

    fn origin(&mut self, path: &Path) -> Result<Origin, BackupError> {
        let failed = |error: io::Error| BackupError::reading(path, error.into());
        let mut magic = Vec::new();
        self.input
            .by_ref()
            .take(MAGIC.len() as u64)
            .read_to_end(&mut magic)
            .map_err(failed)?;
        if !MAGIC.starts_with(&magic) {
            return Err(BackupError::NoBackup {
                path: path.to_owned(),
            });
        }
        self.position = magic.len() as u64;
        self.expect(ORIGIN).map_err(failed)?;
        let json = std::mem::take(&mut self.content).into_inner();
        let unreadable = |error| failed(damage(format!("its origin is unreadable ({error})")));
        let any: Versioned<Unknown> = serde_json::from_slice(&json).map_err(unreadable)?;
        if any.format_version > VERSION {
            let problem = format!("format {}", any.format_version);
            return Err(BackupError::Newer {
                path: path.to_owned(),
                problem,
            });
        }
        serde_json::from_slice(&json).map_err(unreadable)
    }

    /// The next part. `None`: the file has ended where it should.
    fn history(&mut self) -> io::Result<Option<Part>> {
        match self.next()? {
            HISTORY => Part::decode(self.content.get_ref())
                .map(Some)
                .ok_or_else(|| damage("its history is unreadable")),
            END => self.check_end().map(|()| None),
            _ => Err(self.misplaced()),
        }
    }

    /// Checks all further records, whatever they contain.
    fn skip_to_end(&mut self) -> io::Result<()> {
        while self.next()? != END {}
        self.check_end()
    }

    fn check_end(&mut self) -> io::Result<()> {
        match self.input.read(&mut [0])? {
            0 => Ok(()),
            _ => Err(damage("more bytes follow its end")),
        }
    }

    fn expect(&mut self, kind: u8) -> io::Result<()> {
        if self.next()? == kind {
            Ok(())
        } else {
            Err(self.misplaced())
        }
    }

    fn misplaced(&self) -> io::Error {
        damage(format!(
            "the record before byte {} is of the wrong kind",
            self.position
        ))
    }

    /// Reads and checks a record, and returns its kind.
    fn next(&mut self) -> io::Result<u8> {
        let start = self.position;
        let mut prefix = [0; PREFIX_BYTES];
        self.fill(&mut prefix)?;
        let [kind, length @ ..] = prefix;
        let length = u32::from_be_bytes(length) as usize;
        if length > MAX_RECORD_BYTES {
            return Err(damage(format!(
                "the record at byte {start} has an invalid length"
            )));
        }
        let (mut record, mut checksum) = (prefix.to_vec(), [0; 8]);
        record.resize(PREFIX_BYTES + length, 0);
        self.fill(&mut record[PREFIX_BYTES..])?;
        self.fill(&mut checksum)?;
        self.checksum = xxh3_64_with_seed(&record, self.checksum);
        if self.checksum.to_be_bytes() != checksum {
            return Err(damage(format!("the record at byte {start} has a wrong checksum")));
        }
        self.content = io::Cursor::new(record.split_off(PREFIX_BYTES));
        (self.progress)(self.position);
        Ok(kind)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        self.position += bytes.len() as u64;
        self.input.read_exact(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => damage("it is truncated"),
            _ => error,
        })
    }
}

impl<R: Read> Read for Reader<'_, R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.content.position() == self.content.get_ref().len() as u64 {
            self.expect(STATE)?;
        }
        self.content.read(bytes)
    }
}

#[cfg(test)]
mod tests {
    use brama_core::Machine;

    use super::*;

    fn origin() -> Origin {
        Origin {
            cluster_name: "c".into(),
            node_id: 2,
            version: "0.7.0".into(),
            time_us: 5,
            with_history: true,
            had_majority: None,
            cluster_id: None,
            revision: None,
            members: Vec::new(),
        }
    }

    fn example() -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = Writer::begin(&mut bytes, &origin()).unwrap();
        writer.state(&Machine::new().freeze()).unwrap();
        writer.history(&Part::Audit(1, vec![vec![2]])).unwrap();
        writer.end().unwrap();
        bytes
    }

    fn read(bytes: &[u8]) -> Result<Backup, BackupError> {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(bytes).unwrap();
        Backup::read(file.path(), &mut |_| {})
    }

    #[test]
    fn the_bytes_of_a_backup_never_change() {
        let bytes = example();
        assert_eq!(xxh3_64_with_seed(&bytes, 0), 4_539_022_538_251_341_908);
        let backup = read(&bytes).unwrap();
        assert_eq!((backup.origin, backup.bytes), (origin(), bytes.len() as u64));
    }

    #[test]
    fn a_backup_of_0_7_has_the_time_of_its_state() {
        assert_eq!(read(&example()).unwrap().time(), ClusterTime::ZERO);
    }

    #[test]
    fn each_truncation_and_each_changed_byte_is_found() {
        let bytes = example();
        for at in 0..bytes.len() {
            let error = read(&bytes[..at]).unwrap_err().to_string();
            assert!(error.contains("it is truncated"), "{at}: {error}");
            let mut changed = bytes.clone();
            changed[at] ^= 0x10;
            match read(&changed).unwrap_err() {
                BackupError::NoBackup { .. } => assert!(at < MAGIC.len()),
                error => assert!(matches!(error, BackupError::Damaged { .. }), "{at}: {error}"),
            }
        }
        let error = read(&[&bytes[..], b"\n"].concat()).unwrap_err().to_string();
        assert!(error.contains("more bytes follow"), "{error}");
    }

    #[test]
    fn a_newer_format_is_no_damage() {
        let mut writer = Writer {
            out: MAGIC.to_vec(),
            checksum: 0,
        };
        writer
            .record(ORIGIN, br#"{"format_version": 2, "other": []}"#)
            .unwrap();
        assert!(matches!(read(&writer.out), Err(BackupError::Newer { .. })));
    }
}

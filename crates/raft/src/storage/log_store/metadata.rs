//! Two small records beside the entries: [`LogMetadata`] at the end of each group, and the
//! [`DurableMark`] in its own file.
//!
//! Each version of the metadata has a number, `seq`, and the mark contains the newest one that is
//! known to be durable. The journal ends with its last complete group. That is right after a crash,
//! but if a bit flips in the last group, acknowledged entries are missing. The mark detects this,
//! because the metadata that is found must not be older.
//!
//! The mark is written *after* each flush and not synced, so it is correct whenever it reaches the
//! disk. "Damaged files" in docs/internals/storage.md says what an old mark misses.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use openraft::vote::{RaftLeaderId, RaftVote};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::storage::log_store::codec::log_id;
use crate::types::{LeaderId, LogId, Vote};

/// What may happen to the files of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// They stay as they are.
    Read,
    Write,
}

/// Version of the encoded metadata.
pub(super) const METADATA_VERSION: u8 = 1;

/// What the log must contain. It is written after entries are added, and before entries are
/// removed. So it is correct at any moment, also after a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LogMetadata {
    /// Increases by one with each write.
    pub(super) seq: u64,
    /// The newest vote.
    pub(super) vote: Option<Vote>,
    /// The newest entry that is known to be committed. It may be behind.
    pub(super) committed: Option<LogId>,
    /// Index of the first entry, or of the next one if the log is empty. Earlier entries may be
    /// deleted.
    pub(super) begin: u64,
    /// The newest purged entry. `None` if no entry was purged.
    pub(super) purged: Option<LogId>,
    /// The log contains at least this entry.
    pub(super) last: Option<LogId>,
}

/// The metadata on disk. These are our own types, so that no version of openraft changes the
/// format.
#[derive(Serialize, Deserialize)]
struct Stored {
    seq: u64,
    /// Term, node, and whether it is committed.
    vote: Option<(u64, u64, bool)>,
    committed: Option<(u64, u64)>,
    begin: u64,
    purged: Option<(u64, u64)>,
    last: Option<(u64, u64)>,
}

impl LogMetadata {
    /// Version, postcard, and xxh3 of both.
    pub(super) fn encode(&self) -> Result<Vec<u8>, String> {
        let pair = |id: Option<LogId>| id.map(|id| (id.leader_id.term, id.index));
        let stored = Stored {
            seq: self.seq,
            vote: self
                .vote
                .map(|vote| (vote.leader_id.term, vote.leader_id.voted_for, vote.committed)),
            committed: pair(self.committed),
            begin: self.begin,
            purged: pair(self.purged),
            last: pair(self.last),
        };
        let mut bytes = vec![METADATA_VERSION];
        postcard::to_extend(&stored, &mut bytes).map_err(|e| e.to_string())?;
        let checksum = xxh3_64(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        Ok(bytes)
    }

    /// Whether the first entry follows the newest purged one. Without purged entries, a log may
    /// begin anywhere.
    pub(super) fn begins_where_it_was_purged(&self) -> bool {
        match (self.purged, self.last) {
            (Some(purged), _) => purged.index + 1 == self.begin,
            (None, Some(last)) => self.begin <= last.index + 1,
            (None, None) => true,
        }
    }

    /// # Errors
    /// `Err(Some(version))` if a newer program wrote it, and `Err(None)` if it is damaged.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Option<u8>> {
        let (rest, checksum) = bytes.split_last_chunk::<8>().ok_or(None)?;
        if xxh3_64(rest) != u64::from_le_bytes(*checksum) {
            return Err(None);
        }
        let (version, body) = rest.split_first().ok_or(None)?;
        if *version != METADATA_VERSION {
            return Err(Some(*version).filter(|version| *version > METADATA_VERSION));
        }
        let stored: Stored = postcard::from_bytes(body).map_err(|_| None)?;
        // The numbers after these must exist.
        let index = |id: Option<(u64, u64)>| id.map_or(0, |(_, index)| index);
        let numbers = [stored.seq, stored.begin, index(stored.last), index(stored.purged)];
        if numbers.contains(&u64::MAX) {
            return Err(None);
        }
        let id = |pair: Option<(u64, u64)>| pair.map(|(term, index)| log_id(term, index));
        Ok(Self {
            seq: stored.seq,
            vote: stored.vote.map(|(term, node, committed)| {
                Vote::from_leader_id(<LeaderId as RaftLeaderId>::new(term, node), committed)
            }),
            committed: id(stored.committed),
            begin: stored.begin,
            purged: id(stored.purged),
            last: id(stored.last),
        })
    }
}

/// The file with the number of the newest durable metadata.
pub(super) struct DurableMark {
    file: File,
}

const MARK_MAGIC: &[u8; 8] = b"BRAMAMRK";
const MARK_BYTES: usize = 24;

impl DurableMark {
    /// Creates the file, with the number 0. It is durable, but its name in the folder is not.
    pub(super) fn create(path: &Path) -> io::Result<()> {
        let mark = Self {
            file: File::create_new(path)?,
        };
        mark.write(0)?;
        mark.file.sync_all()
    }

    /// Opens the file and returns its number. `None` if the file is damaged.
    pub(super) fn open(path: &Path, access: Access) -> io::Result<(Self, Option<u64>)> {
        let file = File::options()
            .read(true)
            .write(access == Access::Write)
            .open(path)?;
        let length = file.metadata()?.len();
        let mut bytes = [0; MARK_BYTES];
        if length != MARK_BYTES as u64 {
            return Ok((Self { file }, None));
        }
        file.read_exact_at(&mut bytes, 0)?;
        let [body @ .., c0, c1, c2, c3, c4, c5, c6, c7] = bytes;
        let whole = body.starts_with(MARK_MAGIC)
            && xxh3_64(&body) == u64::from_le_bytes([c0, c1, c2, c3, c4, c5, c6, c7]);
        let number = body.last_chunk::<8>().map(|number| u64::from_le_bytes(*number));
        Ok((Self { file }, number.filter(|_| whole)))
    }

    /// Overwrites the number. Its 24 bytes are in one sector, so they are never written partly. Not
    /// synced: see the module documentation.
    pub(super) fn write(&self, seq: u64) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(MARK_BYTES);
        bytes.extend_from_slice(MARK_MAGIC);
        bytes.extend_from_slice(&seq.to_le_bytes());
        bytes.extend_from_slice(&xxh3_64(&bytes).to_le_bytes());
        self.file.write_all_at(&bytes, 0)
    }

    /// Makes the number durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_all()
    }
}

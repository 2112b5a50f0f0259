//! A single file of the journal.
//!
//! ```text
//! file:   magic 8 | identity 16 | generation u64 | xxh3 of these u64 | groups
//! group:  generation u64 | before u64 | after u64 | length u32 | checksum u64 | operations
//! ```
//! Integers are little-endian. The checksum is the xxh3 of the identity, the fields before it, and
//! the operations. `before` and `after` are the numbers of the newest metadata before and after the
//! group. The generation increases each time the file is used again. 0 means that it was never
//! used. So groups of an earlier use are ignored, and so are bytes that a client sent, because it
//! does not know the identity.
//!
//! The header is overwritten in place. Its 40 bytes are in one sector, which a disk writes
//! completely or not at all. It becomes durable with the first group behind it, or before. If it
//! does not, the file is what it was before: one whose entries are all purged.
//!
//! An incomplete group at the end was interrupted, and never acknowledged. An incomplete group with
//! other groups behind it is damaged, because they were written only after it was durable. The
//! groups behind it are returned too, so that the caller detects the gap.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::operations::{self, Operation};
use super::{Access, SyncData, sync_folder};
use crate::storage::log_store::errors::LogError;

const MAGIC: &[u8; 8] = b"BRAMAJN2";
/// The last byte of [`MAGIC`]. A new kind of operation, or another layout of groups, needs the next
/// one. The header must keep its position and its checksum.
pub(super) const FORMAT: u8 = b'2' - b'0';
const FILE_HEADER: usize = 40;
const GROUP_HEADER: usize = 36;
const PREFIX: &str = "journal-";
/// Suffix of a file that is being created.
pub(super) const UNFINISHED: &str = ".new";

/// Identifies the log. It is random, and the same in all files.
pub(in crate::storage::log_store) type Identity = [u8; 16];

/// An open file.
pub(super) struct JournalFile {
    slot: u32,
    file: Arc<File>,
    sync: Box<dyn SyncData>,
    bytes: u64,
    generation: u64,
    /// Where the next group is written.
    end: u64,
    /// The highest index of an entry in the file, including entries that were removed later.
    highest: Option<u64>,
    /// The last sync failed. Everything since the sync before is written again, including the
    /// header.
    needs_rewrite: bool,
}

/// A group in a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Group<'a> {
    pub(super) before: u64,
    pub(super) after: u64,
    /// Where its operations begin.
    pub(super) at: u64,
    pub(super) operations: &'a [u8],
}

/// A group and the header of its file. After a failed sync, both may be only in the memory of the
/// kernel.
pub(super) struct FoundGroup {
    file: Arc<File>,
    header: Vec<u8>,
    at: u64,
    group: Vec<u8>,
}

impl FoundGroup {
    /// Writes both again at the same position. They are durable after the next sync.
    pub(super) fn rewrite(&self) -> io::Result<()> {
        self.file.write_all_at(&self.header, 0)?;
        self.file.write_all_at(&self.group, self.at)
    }
}

/// The name of the file with this number.
pub(super) fn name(slot: u32) -> String {
    format!("{PREFIX}{slot}")
}

/// The number of the file with this name. `None` if it is not a file of the journal.
pub(super) fn slot(name: &str) -> Option<u32> {
    name.strip_prefix(PREFIX)?.parse().ok()
}

/// Length of a file that holds operations of this length.
pub(super) fn length_for(operations: usize) -> u64 {
    (FILE_HEADER + GROUP_HEADER + operations) as u64
}

impl JournalFile {
    /// Creates a file of this length that was never used. The file and its name are durable.
    ///
    /// # Errors
    /// When the system returns an error. Nothing of the file is left then.
    pub(super) fn create(
        folder: &Path,
        slot: u32,
        identity: &Identity,
        bytes: u64,
    ) -> Result<Self, LogError> {
        let path = folder.join(name(slot));
        let draft = folder.join(name(slot) + UNFINISHED);
        let made = fill(&draft, identity, bytes).and_then(|file| {
            fs::rename(&draft, &path)?;
            Ok(file)
        });
        let file = made.map_err(|error| {
            // It uses space that others need. If this fails, the next start deletes it.
            let _ = fs::remove_file(&draft);
            LogError::io("write", &path, error)
        })?;
        sync_folder(folder)?;
        let opened = Self::of(file, slot, bytes, 0);
        opened.map_err(|e| LogError::io("open", path, e))
    }

    /// Opens the file, and returns the identity of its log. `None` if the header is damaged.
    pub(super) fn open(folder: &Path, slot: u32, access: Access) -> io::Result<Option<(Self, Identity)>> {
        let file = File::options()
            .read(true)
            .write(access == Access::Write)
            .open(folder.join(name(slot)))?;
        let bytes = file.metadata()?.len();
        let mut header = [0; FILE_HEADER];
        if bytes < FILE_HEADER as u64 {
            return Ok(None);
        }
        file.read_exact_at(&mut header, 0)?;
        let Some((identity, generation)) = read_header(&header) else {
            return Ok(None);
        };
        Ok(Some((Self::of(file, slot, bytes, generation)?, identity)))
    }

    /// The format of the file, if its header is complete and of a newer version.
    pub(super) fn newer_format(folder: &Path, slot: u32) -> io::Result<Option<u8>> {
        let mut header = [0; FILE_HEADER];
        File::open(folder.join(name(slot)))?.read_exact_at(&mut header, 0)?;
        let ([magic @ .., digit], fields) = (&header[..8], &header[..32]) else {
            return Ok(None);
        };
        let is_whole = xxh3_64(fields).to_le_bytes() == header[32..];
        let format = digit.wrapping_sub(b'0');
        let is_newer = is_whole && MAGIC.starts_with(magic) && (FORMAT + 1..=9).contains(&format);
        Ok(is_newer.then_some(format))
    }

    fn of(file: File, slot: u32, bytes: u64, generation: u64) -> io::Result<Self> {
        Ok(Self {
            slot,
            sync: Box::new(file.try_clone()?),
            file: Arc::new(file),
            bytes,
            generation,
            end: FILE_HEADER as u64,
            highest: None,
            needs_rewrite: false,
        })
    }

    /// The groups in `content`, which is that of this file. The next group is written behind them.
    pub(super) fn groups<'a>(&mut self, content: &'a [u8], identity: &Identity) -> Vec<Group<'a>> {
        let mut groups = Vec::new();
        let mut at = FILE_HEADER;
        let never_used = self.generation == 0;
        while !never_used && let Some(start) = self.next_group(content, at, identity) {
            if let Some((group, end)) = read_group(content, start, self.generation, identity) {
                groups.push(group);
                at = end;
            }
        }
        self.end = at as u64;
        groups
    }

    /// Copies a group of this file from its `content`.
    pub(super) fn found(&self, content: &[u8], group: &Group<'_>) -> FoundGroup {
        let at = group.at - GROUP_HEADER as u64;
        let begin = usize::try_from(at).unwrap_or(usize::MAX);
        let end = begin.saturating_add(GROUP_HEADER + group.operations.len());
        FoundGroup {
            file: self.file.clone(),
            header: content.get(..FILE_HEADER).unwrap_or_default().to_vec(),
            at,
            group: content.get(begin..end).unwrap_or_default().to_vec(),
        }
    }

    /// The position of the next complete group, at or after `from`.
    fn next_group(&self, content: &[u8], from: usize, identity: &Identity) -> Option<usize> {
        let is_whole = |at: usize| read_group(content, at, self.generation, identity).is_some();
        if is_whole(from) {
            return Some(from);
        }
        let behind = content.get(from + 1..)?;
        let begins = memchr::memmem::find_iter(behind, &self.generation.to_le_bytes()).collect::<Vec<_>>();
        let mut locations = begins.into_iter().map(|at| from + 1 + at);
        locations.find(|at| is_whole(*at))
    }

    pub(super) fn slot(&self) -> u32 {
        self.slot
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    pub(super) fn reader(&self) -> Arc<File> {
        self.file.clone()
    }

    /// Whether operations of this length fit behind the last group.
    pub(super) fn has_space(&self, operations: usize) -> bool {
        self.generation > 0 && self.end + (GROUP_HEADER + operations) as u64 <= self.bytes
    }

    /// Whether operations of this length fit into the empty file.
    pub(super) fn fits(&self, operations: usize) -> bool {
        length_for(operations) <= self.bytes
    }

    /// Longest operations that fit behind the last group, in bytes.
    pub(super) fn left(&self) -> u64 {
        self.bytes.saturating_sub(self.end + GROUP_HEADER as u64)
    }

    /// Call for each entry that the file contains.
    pub(super) fn note_entry(&mut self, index: u64) {
        self.highest = self.highest.max(Some(index));
    }

    /// Whether all entries in the file are before `begin`.
    pub(super) fn is_purged(&self, begin: u64) -> bool {
        self.highest.is_none_or(|highest| highest < begin)
    }

    /// Uses the file again. This becomes durable with the first group.
    pub(super) fn begin(&mut self, identity: &Identity, generation: u64) -> io::Result<()> {
        self.file.write_all_at(&header(identity, generation), 0)?;
        self.generation = generation;
        self.end = FILE_HEADER as u64;
        self.highest = None;
        Ok(())
    }

    /// Writes a group and returns the position of its operations. It is durable after
    /// [`JournalFile::sync`], and may be written again until [`JournalFile::written`]. The caller
    /// checks that it fits.
    pub(super) fn write(
        &self,
        identity: &Identity,
        before: u64,
        after: u64,
        operations: &[u8],
    ) -> io::Result<u64> {
        if self.needs_rewrite {
            self.file.write_all_at(&header(identity, self.generation), 0)?;
        }
        let length = u32::try_from(operations.len()).map_err(io::Error::other)?;
        let mut group = Vec::with_capacity(GROUP_HEADER + operations.len());
        group.extend_from_slice(&self.generation.to_le_bytes());
        group.extend_from_slice(&before.to_le_bytes());
        group.extend_from_slice(&after.to_le_bytes());
        group.extend_from_slice(&length.to_le_bytes());
        let checksum = checksum(identity, &group, operations);
        group.extend_from_slice(&checksum.to_le_bytes());
        group.extend_from_slice(operations);
        self.file.write_all_at(&group, self.end)?;
        Ok(self.end + GROUP_HEADER as u64)
    }

    /// Makes what was written durable.
    ///
    /// # Errors
    /// The error of the system. If it is temporary, the group may be written again.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.needs_rewrite = true;
        self.sync.sync_data()?;
        self.needs_rewrite = false;
        Ok(())
    }

    /// Call when the group with these operations is durable.
    pub(super) fn written(&mut self, operations: &[u8]) {
        self.end += (GROUP_HEADER + operations.len()) as u64;
        for operation in operations::parse(operations).flatten() {
            if let Operation::Entry { index, .. } = operation {
                self.note_entry(index);
            }
        }
    }

    #[cfg(test)]
    pub(super) fn replace_sync(&mut self, sync: impl FnOnce(Box<dyn SyncData>) -> Box<dyn SyncData>) {
        struct Nothing;
        impl SyncData for Nothing {
            fn sync_data(&self) -> io::Result<()> {
                Ok(())
            }
        }
        self.sync = sync(std::mem::replace(&mut self.sync, Box::new(Nothing)));
    }
}

/// Writes zeros rather than leaving a hole: the first write to a hole changes metadata of the file
/// system, and can fail on a full disk.
fn fill(path: &Path, identity: &Identity, bytes: u64) -> io::Result<File> {
    let file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(true)
        .open(path)?;
    let zeros = vec![0; 64 * 1024];
    let mut at = 0;
    while at < bytes {
        let length = usize::try_from(bytes - at).map_or(zeros.len(), |left| left.min(zeros.len()));
        file.write_all_at(&zeros[..length], at)?;
        at += length as u64;
    }
    file.write_all_at(&header(identity, 0), 0)?;
    file.sync_all()?;
    Ok(file)
}

fn header(identity: &Identity, generation: u64) -> [u8; FILE_HEADER] {
    let mut header = [0; FILE_HEADER];
    header[..8].copy_from_slice(MAGIC);
    header[8..24].copy_from_slice(identity);
    header[24..32].copy_from_slice(&generation.to_le_bytes());
    let checksum = xxh3_64(&header[..32]);
    header[32..].copy_from_slice(&checksum.to_le_bytes());
    header
}

/// Returns the identity of the log and the generation, if the header is complete.
fn read_header(found: &[u8; FILE_HEADER]) -> Option<(Identity, u64)> {
    let identity: Identity = *found[8..].first_chunk()?;
    let generation = u64::from_le_bytes(*found[24..].first_chunk()?);
    // The next generation must exist.
    let is_whole = *found == header(&identity, generation) && generation < u64::MAX;
    is_whole.then_some((identity, generation))
}

/// The group at this position, and where it ends.
fn read_group<'a>(
    content: &'a [u8],
    at: usize,
    generation: u64,
    identity: &Identity,
) -> Option<(Group<'a>, usize)> {
    let (fields, rest) = content.get(at..)?.split_at_checked(GROUP_HEADER - 8)?;
    let (sum, rest) = rest.split_first_chunk()?;
    let number = |at: usize| Some(u64::from_le_bytes(*fields.get(at..)?.first_chunk()?));
    let length = usize::try_from(u32::from_le_bytes(*fields.get(24..)?.first_chunk()?)).ok()?;
    let operations = rest.get(..length)?;
    if number(0)? != generation || u64::from_le_bytes(*sum) != checksum(identity, fields, operations) {
        return None;
    }
    let steps_at = at + GROUP_HEADER;
    let group = Group {
        before: number(8)?,
        after: number(16)?,
        at: steps_at as u64,
        operations,
    };
    Some((group, steps_at + length))
}

fn checksum(identity: &Identity, fields: &[u8], operations: &[u8]) -> u64 {
    let mut hash = Xxh3::new();
    hash.update(identity);
    hash.update(fields);
    hash.update(operations);
    hash.digest()
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    const BYTES: u64 = 4096;
    const ME: Identity = [7; 16];

    fn file(generation: u64) -> (TempDir, JournalFile) {
        let dir = TempDir::new().unwrap();
        let mut file = JournalFile::create(dir.path(), 0, &ME, BYTES).unwrap();
        assert!(!file.has_space(1), "it was never used");
        file.begin(&ME, generation).unwrap();
        (dir, file)
    }

    fn write(file: &mut JournalFile, before: u64, after: u64, operations: &[u8]) {
        file.write(&ME, before, after, operations).unwrap();
        file.written(operations);
    }

    /// `before`, `after` and operations of all groups in the file.
    fn found(dir: &TempDir) -> Vec<(u64, u64, Vec<u8>)> {
        let (mut file, identity) = JournalFile::open(dir.path(), 0, Access::Write).unwrap().unwrap();
        let content = fs::read(dir.path().join(name(0))).unwrap();
        let groups = file.groups(&content, &identity);
        groups
            .iter()
            .inspect(|group| {
                let at = usize::try_from(group.at).unwrap();
                assert_eq!(&content[at..at + group.operations.len()], group.operations);
            })
            .map(|group| (group.before, group.after, group.operations.to_vec()))
            .collect()
    }

    fn flip(dir: &TempDir, at: u64) {
        let path = dir.path().join(name(0));
        let file = File::options().read(true).write(true).open(path).unwrap();
        let mut byte = [0];
        file.read_exact_at(&mut byte, at).unwrap();
        file.write_all_at(&[byte[0] ^ 4], at).unwrap();
    }

    #[test]
    fn a_damaged_group_is_skipped_and_later_groups_are_found() {
        let (dir, mut journal) = file(5);
        assert!(found(&dir).is_empty());
        let mut ends = vec![journal.end];
        let all = [
            (0, 1, b"one".to_vec()),
            (1, 4, b"two".to_vec()),
            (4, 5, b"three".to_vec()),
        ];
        for (before, after, operations) in &all {
            write(&mut journal, *before, *after, operations);
            ends.push(journal.end);
        }
        assert_eq!(found(&dir), all);
        for (number, end) in ends.windows(2).enumerate() {
            let mut others = all.to_vec();
            others.remove(number);
            for at in end[0]..end[1] {
                flip(&dir, at);
                assert_eq!(found(&dir), others, "byte {at}");
                flip(&dir, at);
            }
        }
    }

    #[test]
    fn groups_of_an_earlier_use_are_ignored() {
        let (dir, mut journal) = file(5);
        write(&mut journal, 0, 1, b"one");
        write(&mut journal, 1, 2, b"two");
        journal.begin(&ME, 6).unwrap();
        assert!(found(&dir).is_empty());
        write(&mut journal, 2, 3, b"new");
        assert_eq!(found(&dir), [(2, 3, b"new".to_vec())]);
    }

    #[test]
    fn a_group_inside_another_group_is_valid_only_with_the_identity() {
        let (dir, mut journal) = file(5);
        write(&mut journal, 0, 1, b"inner");
        let content = fs::read(dir.path().join(name(0))).unwrap();
        let inner = content[FILE_HEADER..usize::try_from(journal.end).unwrap()].to_vec();
        assert!(read_group(&inner, 0, 5, &ME).is_some());
        assert!(read_group(&inner, 0, 5, &[8; 16]).is_none());
    }

    #[test]
    fn a_group_may_be_written_again_until_it_is_durable() {
        let (dir, mut journal) = file(5);
        journal
            .write(&ME, 0, 1, b"a long one that was not synced")
            .unwrap();
        write(&mut journal, 0, 1, b"shorter");
        assert_eq!(found(&dir), [(0, 1, b"shorter".to_vec())]);
    }

    #[test]
    fn a_file_with_a_damaged_header_is_rejected() {
        let (dir, _) = file(5);
        for at in 0..FILE_HEADER as u64 {
            flip(&dir, at);
            assert!(
                JournalFile::open(dir.path(), 0, Access::Write).unwrap().is_none(),
                "byte {at}"
            );
            flip(&dir, at);
        }
        let path = dir.path().join(name(0));
        File::options()
            .write(true)
            .open(path)
            .unwrap()
            .set_len(39)
            .unwrap();
        assert!(JournalFile::open(dir.path(), 0, Access::Write).unwrap().is_none());
    }

    #[test]
    fn a_file_with_the_last_generation_is_rejected() {
        let (dir, _) = file(u64::MAX - 1);
        assert!(JournalFile::open(dir.path(), 0, Access::Write).unwrap().is_some());
        let (dir, _) = file(u64::MAX);
        assert!(JournalFile::open(dir.path(), 0, Access::Write).unwrap().is_none());
    }

    /// A release has written these bytes, so they never change.
    #[test]
    fn the_bytes_of_a_file_never_change() {
        let (dir, mut file) = file(5);
        let mut operations = Vec::new();
        operations::push_metadata(&mut operations, b"record").unwrap();
        operations::push_remove_from(&mut operations, 300);
        operations::push_remove_before(&mut operations, 2);
        write(&mut file, 11, 12, &operations);
        let bytes = fs::read(dir.path().join(name(0))).unwrap();
        let written = FILE_HEADER + GROUP_HEADER + operations.len();
        let pinned = "4252414d414a4e32070707070707070707070707070707070500000000000000cedcc452a3e2d04d\
                      05000000000000000b000000000000000c000000000000001d000000d2549b9d67b64aea\
                      02060000007265636f7264032c01000000000000040200000000000000";
        assert_eq!(hex::encode(&bytes[..written]), pinned);
        assert!(bytes[written..].iter().all(|byte| *byte == 0));
    }

    #[test]
    fn a_file_of_a_newer_format_is_not_reported_as_damaged() {
        let (dir, _) = file(5);
        assert_eq!(JournalFile::newer_format(dir.path(), 0).unwrap(), None);
        let mut newer = header(&ME, 5);
        newer[7] = b'3';
        let write = |header: &[u8]| fs::write(dir.path().join(name(0)), header).unwrap();
        write(&newer);
        let found = || JournalFile::newer_format(dir.path(), 0).unwrap();
        assert_eq!(found(), None, "a bit flipped");
        let checksum = xxh3_64(&newer[..32]).to_le_bytes();
        newer[32..].copy_from_slice(&checksum);
        write(&newer);
        assert_eq!(found(), Some(3));
        assert!(JournalFile::open(dir.path(), 0, Access::Write).unwrap().is_none());
    }

    #[test]
    fn has_space_considers_earlier_groups() {
        let (_dir, mut journal) = file(5);
        let most = BYTES as usize - FILE_HEADER - GROUP_HEADER;
        assert!(journal.has_space(most) && !journal.has_space(most + 1));
        write(&mut journal, 0, 1, &[9; 100]);
        assert!(journal.has_space(most - 100 - GROUP_HEADER) && !journal.has_space(most - 99 - GROUP_HEADER));
        assert!(journal.fits(most) && !journal.fits(most + 1));
        assert_eq!(length_for(most), BYTES);
    }
}

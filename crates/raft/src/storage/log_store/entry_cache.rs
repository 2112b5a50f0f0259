//! The log in memory: where it begins and ends, and its newest entries.
//!
//! An entry can be read as soon as it is appended, which is before it is on disk. So entries stay
//! in memory at least until they are durable, and longer if they fit, because followers ask for the
//! newest ones.

use std::collections::VecDeque;
use std::ops::Range;

use crate::storage::log_store::codec::weight;
use crate::storage::log_store::entry_buffer::EntryBuffer;
use crate::storage::log_store::errors::LogError;
use crate::storage::log_store::metadata::LogMetadata;
use crate::types::{Entry, LogId, Vote};

/// The log as it is after all requested writes. Protected by a lock that is held only briefly.
pub(super) struct EntryCache {
    begin: u64,
    purged: Option<LogId>,
    last: Option<LogId>,
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    /// The newest entries up to `last`, without gaps. May be empty.
    entries: VecDeque<Entry>,
    buffer: EntryBuffer,
    cache_bytes: usize,
    cache_limit: usize,
    /// Entries before this index are durable, in their current version.
    durable: u64,
    /// Increases when entries at the end are removed. A flush of the removed entries then does not
    /// count for those that replaced them.
    epoch: u64,
    /// The first error. Nothing is written after it.
    failure: Option<LogError>,
}

/// Where the entries of a range are.
pub(super) struct ReadPlan {
    /// To be read from disk. These entries come first.
    pub(super) on_disk: Range<u64>,
    pub(super) in_memory: Vec<Entry>,
    /// If the epoch is the same after the disk was read, no entry was replaced meanwhile.
    pub(super) epoch: u64,
}

impl EntryCache {
    pub(super) fn new(metadata: &LogMetadata, cache_limit: usize) -> Self {
        Self {
            begin: metadata.begin,
            purged: metadata.purged,
            last: metadata.last,
            vote: metadata.vote,
            committed: metadata.committed,
            entries: VecDeque::new(),
            buffer: EntryBuffer::default(),
            cache_bytes: 0,
            cache_limit,
            durable: metadata.last.map_or(metadata.begin, |last| last.index + 1),
            epoch: 0,
            failure: None,
        }
    }

    /// The newest purged log id, and the newest of all.
    pub(super) fn bounds(&self) -> (Option<LogId>, Option<LogId>) {
        (self.purged, self.last.max(self.purged))
    }

    /// Index of the first entry.
    pub(super) fn begin(&self) -> u64 {
        self.begin
    }

    /// Entries before this index are durable.
    pub(super) fn durable(&self) -> u64 {
        self.durable
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// # Errors
    /// When a write has failed before.
    pub(super) fn check(&self) -> Result<(), LogError> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Sets the error that all later writes return.
    pub(super) fn fail(&mut self, error: &LogError) {
        self.failure.get_or_insert_with(|| error.clone());
    }

    /// Adds entries in memory.
    ///
    /// # Errors
    /// When they do not follow the newest one. An empty log without purged entries may begin
    /// anywhere.
    pub(super) fn append(&mut self, entries: &[Entry]) -> Result<(), LogError> {
        let Some(first) = entries.first() else {
            return Ok(());
        };
        let mut next = self.next();
        if self.last.is_none() && self.purged.is_none() {
            next = first.log_id.index;
        }
        let mut last = self.last.max(self.purged);
        for (entry, expected) in entries.iter().zip(next..) {
            if entry.log_id.index != expected || Some(entry.log_id) < last {
                let what = format!("entry {} after {last:?} would leave a gap", entry.log_id);
                return Err(LogError::refused(what));
            }
            last = Some(entry.log_id);
        }
        if self.last.is_none() && self.purged.is_none() {
            self.begin = next;
            self.durable = next;
        }
        self.last = last;
        self.cache_bytes += entries.iter().map(weight).sum::<usize>();
        let buffer = &mut self.buffer;
        self.entries
            .extend(entries.iter().map(|entry| buffer.copy(entry)));
        Ok(())
    }

    /// Removes the entries after `keep`. Returns `None` if there were none.
    ///
    /// # Errors
    /// When that would remove purged entries.
    pub(super) fn truncate_after(&mut self, keep: Option<LogId>) -> Result<Option<Truncated>, LogError> {
        let next = keep.map_or(0, |keep| keep.index + 1);
        if next < self.begin && self.purged.is_some() {
            return Err(LogError::refused(format!(
                "entries from {next} on cannot be removed, because the log begins at {}",
                self.begin
            )));
        }
        let next = next.max(self.begin);
        if next >= self.next() {
            return Ok(None);
        }
        while let Some(entry) = self.entries.pop_back_if(|entry| entry.log_id.index >= next) {
            self.cache_bytes -= weight(&entry);
        }
        self.last = if next == self.begin { self.purged } else { keep };
        self.durable = self.durable.min(next);
        self.epoch += 1;
        Ok(Some(Truncated {
            from: next,
            last: self.last,
        }))
    }

    /// Removes the entries up to `upto`. Returns whether the log changed.
    pub(super) fn purge(&mut self, upto: LogId) -> bool {
        if self.purged >= Some(upto) {
            return false;
        }
        self.begin = upto.index + 1;
        self.purged = Some(upto);
        self.last = self.last.max(self.purged);
        self.durable = self.durable.max(self.begin);
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.log_id.index < self.begin) {
            self.cache_bytes -= weight(&entry);
        }
        true
    }

    /// Call when the entries before `next` are durable, as they were in `epoch`.
    pub(super) fn flushed(&mut self, next: u64, epoch: u64) {
        if epoch == self.epoch {
            self.durable = self.durable.max(next);
        }
        while self.cache_bytes > self.cache_limit
            && let Some(entry) = self
                .entries
                .pop_front_if(|entry| entry.log_id.index < self.durable)
        {
            self.cache_bytes -= weight(&entry);
        }
    }

    /// Locates the existing entries of a range. Returns up to about `max_bytes` from memory, but at
    /// least one entry.
    pub(super) fn find(&self, range: Range<u64>, max_bytes: usize) -> ReadPlan {
        let start = range.start.max(self.begin);
        let end = range.end.min(self.next()).max(start);
        let cached = self.entries.front().map_or(end, |entry| entry.log_id.index);
        let on_disk = start..end.min(cached).max(start);
        let mut in_memory = Vec::new();
        let mut bytes = 0;
        let skip = usize::try_from(on_disk.end - cached.min(on_disk.end)).unwrap_or(usize::MAX);
        for entry in self.entries.iter().skip(skip) {
            if entry.log_id.index >= end || bytes >= max_bytes {
                break;
            }
            bytes += weight(entry);
            in_memory.push(entry.clone());
        }
        ReadPlan {
            on_disk,
            in_memory,
            epoch: self.epoch,
        }
    }

    /// One more than the index of the newest entry.
    fn next(&self) -> u64 {
        self.last
            .map_or(self.begin, |last| last.index + 1)
            .max(self.begin)
    }
}

/// The part of a truncation that has to be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Truncated {
    /// Entries from this index on are removed.
    pub(super) from: u64,
    /// The newest remaining entry.
    pub(super) last: Option<LogId>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::log_store::codec::log_id;

    fn entries(term: u64, indexes: Range<u64>) -> Vec<Entry> {
        let blank = |index| Entry {
            log_id: log_id(term, index),
            payload: openraft::EntryPayload::Blank,
        };
        indexes.map(blank).collect()
    }

    fn found(cache: &EntryCache) -> (Range<u64>, Vec<Entry>) {
        let found = cache.find(0..u64::MAX, usize::MAX);
        (found.on_disk, found.in_memory)
    }

    #[test]
    fn only_durable_entries_leave_memory() {
        let mut cache = EntryCache::new(&LogMetadata::default(), 0);
        cache.append(&entries(1, 0..5)).unwrap();
        assert_eq!(found(&cache), (0..0, entries(1, 0..5)));
        cache.flushed(3, cache.epoch());
        assert_eq!(found(&cache), (0..3, entries(1, 3..5)));
        cache.flushed(5, cache.epoch());
        assert_eq!(found(&cache), (0..5, Vec::new()));
        assert_eq!(cache.cache_bytes, 0);
    }

    #[test]
    fn a_flush_of_replaced_entries_does_not_count_for_the_new_ones() {
        let mut cache = EntryCache::new(&LogMetadata::default(), 0);
        cache.append(&entries(1, 0..5)).unwrap();
        let epoch = cache.epoch();
        cache.truncate_after(Some(log_id(1, 1))).unwrap().unwrap();
        cache.append(&entries(2, 2..6)).unwrap();
        cache.flushed(5, epoch);
        let (on_disk, in_memory) = found(&cache);
        assert!(
            on_disk.end <= 2,
            "{on_disk:?} would be read from disk, which still has the old entries"
        );
        assert!(in_memory.ends_with(&entries(2, 2..6)));
    }

    #[test]
    fn durable_entries_leave_memory_at_the_limit() {
        let limit = 3 * size_of::<Entry>();
        let mut cache = EntryCache::new(&LogMetadata::default(), limit);
        cache.append(&entries(1, 0..100)).unwrap();
        cache.flushed(100, 0);
        assert_eq!(found(&cache), (0..97, entries(1, 97..100)));
        cache.purge(log_id(1, 98));
        assert_eq!(found(&cache), (99..99, entries(1, 99..100)));
    }
}

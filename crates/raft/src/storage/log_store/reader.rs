//! Reads the log, from memory if possible.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use openraft::OptionalSend;
use openraft::storage::RaftLogReader;

use crate::storage::log_store::Shared;
use crate::storage::log_store::errors::LogError;
use crate::types::{Entry, TypeConfig, Vote};

/// Bytes of entries in one read for replication, which limits the size of messages. One entry may
/// be larger.
const LIMITED_BYTES: usize = 1024 * 1024;
/// Least pause before a read is repeated that failed because the disk was full.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Reads entries and the vote. An entry is visible as soon as `append` returns. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LogReader {
    pub(super) shared: Arc<Shared>,
}

impl LogReader {
    /// The existing entries of the range, without gaps, up to about `max_bytes`, but at least one.
    async fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<Entry>, LogError> {
        loop {
            let found = self.shared.cache.lock().find(range.clone(), max_bytes);
            if found.on_disk.is_empty() {
                return Ok(found.in_memory);
            }
            let disk = self
                .shared
                .disk
                .read()
                .clone()
                .ok_or_else(|| self.shared.closed())?;
            let wanted = found.on_disk.clone();
            let read = self.shared.threads.blocking(move || disk.read(wanted, max_bytes));
            // This fails only when the process is ending.
            let read = read.await.unwrap_or_else(|_| Err(self.shared.closed()));
            let mut entries = match read {
                Err(error) if error.is_disk_full() => {
                    // An error would stop openraft. The writer may detect the full disk a moment
                    // later.
                    tokio::time::sleep(RETRY_PAUSE).await;
                    self.shared.backpressure.wait_for_space().await;
                    continue;
                }
                read => read?,
            };
            let complete = entries.len() as u64 == found.on_disk.end - found.on_disk.start;
            let bytes: usize = entries.iter().map(super::weight).sum();
            {
                let cache = self.shared.cache.lock();
                // Entries were replaced or purged while the disk was read, so the result may be
                // outdated.
                if cache.epoch() != found.epoch || cache.begin() > found.on_disk.start {
                    continue;
                }
            }
            if complete {
                let mut left = max_bytes.saturating_sub(bytes);
                entries.extend(found.in_memory.into_iter().take_while(|entry| {
                    let fits = left > 0;
                    left = left.saturating_sub(super::weight(entry));
                    fits
                }));
            } else if bytes < max_bytes {
                let missing = found.on_disk.start + entries.len() as u64;
                let what = format!("entry {missing} is missing");
                return Err(LogError::Damaged {
                    path: self.shared.folder.clone(),
                    what,
                });
            }
            return Ok(entries);
        }
    }
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        Ok(self.read(indexes(&range), usize::MAX).await?)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.shared.cache.lock().vote)
    }

    /// The entries from `start` on. Empty if `start` was purged meanwhile: openraft would send the
    /// rest of the range as if it followed the entry before `start`.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let entries = self.read(start..end, LIMITED_BYTES).await?;
        let begins = entries.first().is_some_and(|entry| entry.log_id.index == start);
        Ok(if begins { entries } else { Vec::new() })
    }

    /// Reads in chunks, so that entries for a follower that is far behind do not fill the memory.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let reader = self.clone();
        let chunks = stream::try_unfold(indexes(&range), move |rest| {
            let reader = reader.clone();
            async move {
                let entries = reader.read(rest.clone(), LIMITED_BYTES).await?;
                let Some(last) = entries.last() else {
                    return Ok::<_, io::Error>(None);
                };
                let rest = last.log_id.index + 1..rest.end;
                Ok(Some((entries, rest)))
            }
        });
        chunks.flat_map(|chunk| match chunk {
            Ok(entries) => stream::iter(entries.into_iter().map(Ok).collect::<Vec<_>>()),
            Err(error) => stream::iter(vec![Err(error)]),
        })
    }
}

fn indexes(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end.max(start)
}

//! The thread that writes the log.
//!
//! It takes all waiting writes, writes them in the requested order, and makes them durable with one
//! flush. So on a slower disk the groups are larger. It responds only after the flush. After the
//! first error it writes nothing more, and responds to everything with that error. The simulation
//! calls the three steps separately, to simulate crashes between them.
//!
//! A full disk is no error: see [`Disk::stalled`]. The journal still accepts some writes, and the
//! others wait here, in order. Votes are written in order, behind waiting entries, because openraft
//! takes a durable vote as proof that earlier entries are durable. To keep votes from waiting,
//! callers check for backpressure before they append (see `backpressure`). When there is space
//! again, the log continues.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use crate::failpoints::{self, Point};
use crate::storage::log_store::backpressure::Backpressure;
use crate::storage::log_store::codec::weight;
use crate::storage::log_store::disk::Disk;
use crate::storage::log_store::entry_cache::{EntryCache, Truncated};
use crate::storage::log_store::errors::LogError;
use crate::storage::log_store::metadata::LogMetadata;
use crate::storage::log_store::stats::FlushStats;
use crate::types::{Entry, LogId, TypeConfig, Vote};

/// A request to the writer. The response follows when it is durable.
pub(super) enum WriteRequest {
    /// Entries that follow the newest one.
    Append {
        entries: Vec<Entry>,
        /// Where the log begins. The first entry of a new log determines it.
        begin: u64,
        epoch: u64,
        done: IOFlushed<TypeConfig>,
        /// This write's share of the bytes that may wait.
        permit: OwnedSemaphorePermit,
    },
    Vote {
        vote: Vote,
        done: oneshot::Sender<Result<(), LogError>>,
    },
    Truncate(Truncated),
    Purge(LogId),
    /// Checks whether a full disk has space again.
    Tick,
    /// The last request. Everything before it is durable when the writer responds, and the thread
    /// ends.
    Close {
        done: oneshot::Sender<Result<(), LogError>>,
    },
}

/// Largest number of writes in one flush.
const MAX_GROUP_WRITES: usize = 1024;
/// Bytes of entries in one flush. The last write may exceed it.
const MAX_GROUP_BYTES: usize = 8 * 1024 * 1024;
/// Slower flushes are logged. With ten of them in a row, a cluster begins to hold elections.
const SLOW_FLUSH: Duration = Duration::from_millis(100);
/// Pause between two attempts while a write waits for space on the disk.
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// Free space that is needed before the journal creates a new file. The rest is for snapshots,
/// which make space.
pub(super) const MIN_FREE_TO_RESUME: u64 = 12 * 1024 * 1024;
/// Pause after an attempt that failed although there was free space, for example because of a
/// user's quota. It doubles with each failure.
pub(super) const MIN_RETRY_PAUSE: Duration = Duration::from_secs(1);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(8);

/// Returns the free space on the disk in bytes.
pub(super) type FreeSpace = Box<dyn Fn() -> std::io::Result<u64> + Send>;

/// Writes the log. The thread owns it.
pub struct LogWriter {
    pub(super) disk: Arc<Disk>,
    pub(super) cache: Arc<Mutex<EntryCache>>,
    pub(super) stats: Arc<FlushStats>,
    pub(super) backpressure: Arc<Backpressure>,
    pub(super) free_space: FreeSpace,
    /// As it was last written.
    pub(super) metadata: LogMetadata,
    /// When the next attempt to create a file is made, and the pause after it.
    pub(super) next_attempt: (Instant, Duration),
    pub(super) queue: mpsc::Receiver<WriteRequest>,
}

impl LogWriter {
    /// Writes until the log is closed or dropped.
    pub fn run(mut self) {
        while let Some(first) = self.queue.blocking_recv() {
            if let Some(mut group) = self.gather(first) {
                self.flush(&mut group);
                self.answer(&mut group);
                if group.closes {
                    return;
                }
            }
        }
        self.end();
    }

    /// The waiting writes, in the requested order. They are not durable yet. `None` if the log was
    /// closed or dropped.
    pub async fn next_group(&mut self) -> Option<WriteGroup> {
        while let Some(first) = self.queue.recv().await {
            if let Some(group) = self.gather(first) {
                return Some(group);
            }
        }
        self.end();
        None
    }

    /// Collects the first write and those that wait behind it.
    fn gather(&mut self, first: WriteRequest) -> Option<WriteGroup> {
        if matches!(first, WriteRequest::Tick) {
            self.retry_if_full();
            return None;
        }
        let mut group = WriteGroup {
            writes: Vec::new(),
            bytes: 0,
            entries: 0,
            closes: false,
            outcome: self.cache.lock().check(),
        };
        let mut next = Some(first);
        while let Some(write) = next {
            if let WriteRequest::Append { entries, .. } = &write {
                group.bytes += bytes(entries);
                group.entries += entries.len() as u64;
            }
            if group.outcome.is_ok() {
                group.outcome = self.write(&write);
            }
            group.closes = matches!(write, WriteRequest::Close { .. });
            group.writes.push(write);
            let full = group.writes.len() >= MAX_GROUP_WRITES || group.bytes >= MAX_GROUP_BYTES;
            next = if full || group.closes {
                None
            } else {
                self.queue.try_recv().ok()
            };
        }
        Some(group)
    }

    /// Makes the group durable.
    pub fn flush(&mut self, group: &mut WriteGroup) {
        if group.outcome.is_ok() {
            group.outcome = self.commit(group);
        }
        if let Err(error) = &group.outcome {
            tracing::error!(%error, "the log cannot be written any more");
            self.cache.lock().fail(error);
        }
    }

    /// Responds to all callers of the group.
    pub fn answer(&mut self, group: &mut WriteGroup) {
        answer(std::mem::take(&mut group.writes), &group.outcome, &self.cache);
        self.update_backpressure();
        if group.closes {
            self.reject_rest();
        }
    }

    /// The log was dropped without a close. Everything is durable, except perhaps the mark.
    fn end(&self) {
        if let Err(error) = self.disk.sync_mark() {
            tracing::warn!(%error, "an error occurred while closing the log");
        }
    }

    fn update_backpressure(&self) {
        match self.disk.stalled() {
            Some((why, left)) => {
                if self.backpressure.full_since().is_none() {
                    tracing::error!(
                        cause = why.cause(),
                        left_in_journal = left,
                        "the disk is full: this node accepts only what fits into its journal, and continues when there is space"
                    );
                }
                self.backpressure.set_full(left);
            }
            // A new file was created, or a purge has freed one.
            None => {
                if let Some(full_for) = self.backpressure.clear_full() {
                    tracing::info!(?full_for, "the disk has free space again, and the log continues");
                }
            }
        }
    }

    /// Continues the log if the disk was full and has space again.
    fn retry_if_full(&mut self) {
        if self.cache.lock().check().is_err() {
            return;
        }
        if let Err(error) = self.try_to_resume() {
            tracing::error!(%error, "the log cannot be written any more");
            self.cache.lock().fail(&error);
        }
    }

    /// # Errors
    /// When no file can be created, for another reason than a full disk.
    fn try_to_resume(&mut self) -> Result<(), LogError> {
        self.update_backpressure();
        if self.disk.stalled().is_none() {
            return Ok(());
        }
        let (next, pause) = self.next_attempt;
        if Instant::now() < next || !(self.free_space)().is_ok_and(|bytes| bytes >= MIN_FREE_TO_RESUME) {
            return Ok(());
        }
        match self.disk.create_next_file() {
            Ok(()) => {
                self.next_attempt = (Instant::now(), MIN_RETRY_PAUSE);
                self.update_backpressure();
                Ok(())
            }
            Err(error) if error.is_disk_full() => {
                tracing::warn!(cause = error.cause(), again_in = ?pause, "the disk still has too little free space");
                self.next_attempt = (Instant::now() + pause, (pause * 2).min(MAX_RETRY_PAUSE));
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Responds to requests that arrived after or together with the close.
    fn reject_rest(&mut self) {
        self.queue.close();
        let rest = std::iter::from_fn(|| self.queue.try_recv().ok()).collect();
        let closed = LogError::Closed {
            path: self.disk.folder().to_path_buf(),
        };
        answer(rest, &Err(closed), &self.cache);
    }

    /// Adds a request to the pending operations.
    fn write(&mut self, write: &WriteRequest) -> Result<(), LogError> {
        match write {
            WriteRequest::Append { entries, begin, .. } => {
                self.disk.append(entries)?;
                self.metadata.begin = *begin;
                self.metadata.last = entries.last().map(|entry| entry.log_id).or(self.metadata.last);
                Ok(())
            }
            WriteRequest::Vote { vote, .. } => {
                self.metadata.vote = Some(*vote);
                self.write_metadata()
            }
            WriteRequest::Truncate(truncated) => {
                self.metadata.last = truncated.last;
                self.write_metadata()?;
                self.disk.remove_from(truncated.from);
                Ok(())
            }
            WriteRequest::Purge(upto) => {
                self.metadata.begin = upto.index + 1;
                self.metadata.purged = Some(*upto);
                self.metadata.last = self.metadata.last.max(self.metadata.purged);
                self.write_metadata()?;
                self.disk.remove_before(self.metadata.begin);
                Ok(())
            }
            WriteRequest::Tick | WriteRequest::Close { .. } => Ok(()),
        }
    }

    fn write_metadata(&mut self) -> Result<(), LogError> {
        self.metadata.seq += 1;
        self.metadata.committed = self.cache.lock().committed;
        self.disk.write_metadata(&self.metadata)
    }

    fn commit_when_there_is_room(&mut self, closes: bool) -> Result<(), LogError> {
        self.write_metadata()?;
        loop {
            match self.disk.commit(self.metadata.seq) {
                Err(error) if error.is_disk_full() && !self.backpressure.is_closing() => {
                    self.update_backpressure();
                    std::thread::sleep(RETRY_EVERY);
                    self.try_to_resume()?;
                }
                outcome => break outcome?,
            }
        }
        if closes {
            self.disk.sync_mark()?;
        }
        Ok(())
    }

    fn commit(&mut self, group: &WriteGroup) -> Result<(), LogError> {
        let began = Instant::now();
        self.backpressure.flush_started();
        let committed = self.commit_when_there_is_room(group.closes);
        self.backpressure.flush_finished();
        committed?;
        let took = began.elapsed();
        let entries = group.entries;
        self.stats.record(entries, group.bytes as u64, took);
        if took >= SLOW_FLUSH {
            self.stats.record_slow();
            tracing::warn!(
                took_ms = took.as_millis(),
                entries,
                bytes = group.bytes,
                folder = %self.disk.folder().display(),
                "the disk is slow: a log flush took long; if this approaches the election timeout, elections begin"
            );
        }
        Ok(())
    }
}

/// Writes that are made durable together.
pub struct WriteGroup {
    writes: Vec<WriteRequest>,
    /// Size of all entries.
    bytes: usize,
    entries: u64,
    /// Whether the last request closes the log.
    closes: bool,
    /// The first error, if there was one.
    outcome: Result<(), LogError>,
}

/// Responds to all callers.
fn answer(writes: Vec<WriteRequest>, outcome: &Result<(), LogError>, cache: &Mutex<EntryCache>) {
    for write in writes {
        match write {
            WriteRequest::Append {
                entries,
                epoch,
                done,
                permit,
                ..
            } => {
                if let (Ok(()), Some(last)) = (outcome, entries.last()) {
                    cache.lock().flushed(last.log_id.index + 1, epoch);
                }
                drop(permit);
                done.io_completed(outcome.clone().map_err(Into::into));
            }
            WriteRequest::Vote { vote, done } => {
                if outcome.is_ok() {
                    cache.lock().vote = Some(vote);
                }
                // The caller may have given up.
                let _ = done.send(outcome.clone());
            }
            WriteRequest::Close { done } => {
                let _ = done.send(outcome.clone());
            }
            WriteRequest::Truncate(_) => failpoints::pass(Point::TruncateAfter),
            WriteRequest::Purge(_) => failpoints::pass(Point::PurgeAfter),
            WriteRequest::Tick => {}
        }
    }
}

fn bytes(entries: &[Entry]) -> usize {
    entries.iter().map(weight).sum()
}

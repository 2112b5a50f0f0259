//! The Raft log of a node: its entries, its vote, and where it begins.
//!
//! Raft depends on what is on disk, in this order:
//!
//! | before | on disk |
//! | --- | --- |
//! | a vote is sent (`save_vote` returns) | the vote |
//! | an entry is acknowledged (the callback of `append`) | the entry, and all before it |
//! | entries are removed | metadata that no longer contains them |
//! | entries are purged | the snapshot that covers them (checked by the caller) |
//!
//! "On disk" means that `fdatasync` returned. If it fails, nothing is acknowledged any more: the
//! kernel may have dropped the data, and the next `fdatasync` would succeed without it. Only a full
//! disk is temporary: see `disk/rotation.rs`, [`backpressure`] and [`writer`].
//!
//! openraft writes to [`LogStore`] and reads from [`LogReader`]. Both use the [`entry_cache`],
//! which is the log in memory. Writes go through a bounded queue to the [`writer`], a thread that
//! groups them and writes them to the [`disk`]. [`codec`] and [`metadata`] define the bytes. To
//! store the bytes in another way, replace [`disk`].

pub(crate) mod errors;
pub(crate) mod stats;

mod backpressure;
mod codec;
mod disk;
mod entry_buffer;
mod entry_cache;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod metadata;
mod read_only;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Semaphore, mpsc, oneshot};

use brama_core::mutants::{self, Mutant};

use self::backpressure::Backpressure;
use self::codec::weight;
use self::disk::Disk;
use self::entry_cache::EntryCache;
use self::errors::LogError;
use self::metadata::LogMetadata;
pub(crate) use self::read_only::ReadOnlyLog;
pub(crate) use self::reader::LogReader;
use self::stats::FlushStats;
use self::writer::{FreeSpace, MIN_RETRY_PAUSE, WriteRequest};
pub use self::writer::{LogWriter, WriteGroup};
use crate::failpoints::{self, Point};
use crate::storage::free_space;
use crate::storage::threads::Threads;
use crate::types::{Entry, LogId, TypeConfig, Vote};

/// Identifies a log. Random for each one.
pub(crate) type LogIdentity = disk::Identity;

/// Creates an empty log in a folder that does not exist, and returns its identity. The caller makes
/// the name of the folder durable. Blocks.
///
/// # Errors
/// When it cannot be written.
pub(crate) fn create(folder: &Path) -> Result<LogIdentity, LogError> {
    Disk::create(folder, FILE_BYTES)
}

/// The log, as openraft writes it. It cannot be cloned, because all writes have one order.
pub(crate) struct LogStore {
    shared: Arc<Shared>,
    queue: mpsc::Sender<WriteRequest>,
}

/// Shared by the store, its readers and its handle.
struct Shared {
    cache: Arc<Mutex<EntryCache>>,
    /// `None` after the log was closed. So its files are closed although readers still exist.
    disk: RwLock<Option<Arc<Disk>>>,
    folder: std::path::PathBuf,
    stats: Arc<FlushStats>,
    backpressure: Arc<Backpressure>,
    /// Limits the bytes of entries that wait for the disk. A permit is [`PERMIT_BYTES`].
    permits: Arc<Semaphore>,
    writer: Mutex<Option<JoinHandle<()>>>,
    threads: Arc<dyn Threads>,
}

/// Closes the log, and reports its state. Cheap to clone. It keeps no file open.
#[derive(Clone)]
pub(crate) struct LogHandle {
    shared: Arc<Shared>,
    queue: mpsc::WeakSender<WriteRequest>,
}

/// Sizes that tests reduce.
#[derive(Clone, Copy, Debug)]
struct Sizes {
    /// Length of a journal file. With smaller files, pauses for a new file are more frequent. With
    /// larger ones, purged entries use space for longer.
    file_bytes: u64,
    /// Bytes of durable entries that are kept in memory.
    cache_bytes: usize,
}

impl Default for Sizes {
    fn default() -> Self {
        Self {
            file_bytes: FILE_BYTES,
            cache_bytes: 32 * 1024 * 1024,
        }
    }
}

const FILE_BYTES: u64 = 4 * 1024 * 1024;
/// Writes that may wait for the writer.
const MAX_QUEUED_WRITES: usize = 1024;
/// Bytes of entries that may wait for the writer.
const MAX_QUEUED_BYTES: usize = 32 * 1024 * 1024;
const PERMIT_BYTES: usize = 1024;
/// Pause between two checks for capacity.
const POLL_EVERY: Duration = Duration::from_millis(5);

impl LogStore {
    /// Opens the log in this folder, and checks all of it, which takes some milliseconds per ten
    /// thousand entries. Blocks.
    ///
    /// # Errors
    /// When acknowledged data is missing or damaged, or when it is another log. This never creates
    /// an empty log.
    pub(crate) fn open(
        folder: &Path,
        identity: &LogIdentity,
        threads: Arc<dyn Threads>,
    ) -> Result<Self, LogError> {
        Self::open_one(folder, Some(identity), Sizes::default(), threads)
    }

    #[cfg(test)]
    fn open_with(folder: &Path, sizes: Sizes) -> Result<Self, LogError> {
        Self::open_one(
            folder,
            None,
            sizes,
            Arc::new(crate::storage::threads::SystemThreads),
        )
    }

    /// The newest purged entry. A snapshot must cover it.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.shared.cache.lock().bounds().0
    }

    fn open_one(
        folder: &Path,
        expected: Option<&LogIdentity>,
        sizes: Sizes,
        threads: Arc<dyn Threads>,
    ) -> Result<Self, LogError> {
        let (disk, metadata) = Disk::open(folder, expected, sizes.file_bytes)?;
        let folder = folder.to_path_buf();
        let free_space = Box::new(move || free_space::available(&folder));
        Self::start(disk, metadata, sizes, free_space, threads)
    }

    fn start(
        disk: Disk,
        metadata: LogMetadata,
        sizes: Sizes,
        free_space: FreeSpace,
        threads: Arc<dyn Threads>,
    ) -> Result<Self, LogError> {
        let folder = disk.folder().to_path_buf();
        let disk = Arc::new(disk);
        let cache = Arc::new(Mutex::new(EntryCache::new(&metadata, sizes.cache_bytes)));
        let stats = Arc::new(FlushStats::default());
        let backpressure = Arc::new(Backpressure::default());
        let (queue, receiver) = mpsc::channel(MAX_QUEUED_WRITES);
        let writer = LogWriter {
            disk: disk.clone(),
            cache: cache.clone(),
            stats: stats.clone(),
            backpressure: backpressure.clone(),
            free_space,
            metadata,
            next_attempt: (Instant::now(), MIN_RETRY_PAUSE),
            queue: receiver,
        };
        let thread = threads
            .spawn_log_writer(writer)
            .map_err(|e| LogError::io("start the writer of", &folder, e))?;
        let shared = Shared {
            cache,
            disk: RwLock::new(Some(disk)),
            folder,
            stats,
            backpressure,
            permits: Arc::new(Semaphore::new(MAX_QUEUED_BYTES / PERMIT_BYTES)),
            writer: Mutex::new(thread),
            threads,
        };
        Ok(Self {
            shared: Arc::new(shared),
            queue,
        })
    }

    /// To close the log after openraft owns the store, and to read its statistics.
    pub(crate) fn handle(&self) -> LogHandle {
        LogHandle {
            shared: self.shared.clone(),
            queue: self.queue.downgrade(),
        }
    }

    /// A reader like those of openraft.
    pub(crate) fn reader(&self) -> LogReader {
        LogReader {
            shared: self.shared.clone(),
        }
    }

    fn closed(&self) -> LogError {
        self.shared.closed()
    }

    async fn reserve(&self) -> Result<mpsc::Permit<'_, WriteRequest>, LogError> {
        self.shared.cache.lock().check()?;
        self.queue.reserve().await.map_err(|_| self.closed())
    }
}

impl Shared {
    fn closed(&self) -> LogError {
        LogError::Closed {
            path: self.folder.clone(),
        }
    }
}

impl LogHandle {
    /// Makes all requested writes durable, ends the writer, and closes the files. Later reads and
    /// writes fail. May be called again.
    ///
    /// # Errors
    /// When the last flush or an earlier one failed.
    pub(crate) async fn close(&self) -> Result<(), LogError> {
        self.cancel_waits();
        let outcome = match self.queue.upgrade() {
            // The store was dropped, so the writer ends by itself.
            None => self.shared.cache.lock().check(),
            Some(queue) => {
                let (done, answer) = oneshot::channel();
                if queue.send(WriteRequest::Close { done }).await.is_ok() {
                    answer.await.unwrap_or_else(|_| Err(self.shared.closed()))
                } else {
                    self.shared.cache.lock().check()
                }
            }
        };
        let shared = self.shared.clone();
        let joined = self.shared.threads.blocking(move || {
            let thread = shared.writer.lock().take();
            let ended = thread.map(JoinHandle::join);
            drop(shared.disk.write().take());
            // Wakes readers that wait for space, so that they fail.
            shared.backpressure.clear_full();
            ended
        });
        match joined.await {
            Ok(Some(Err(_))) | Err(_) => Err(self.shared.closed()),
            Ok(Some(Ok(()))) => {
                let stats = self.stats();
                tracing::info!(
                    flushes = stats.flushes(),
                    entries = stats.entries(),
                    bytes = stats.bytes(),
                    total = ?stats.total(),
                    longest = ?stats.longest(),
                    last = ?stats.last(),
                    "the log is closed"
                );
                outcome
            }
            Ok(None) => outcome,
        }
    }

    /// The newest purged entry.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.shared.cache.lock().bounds().0
    }

    /// Index of the newest entry, durable or not. If there is none, of the newest purged one.
    pub(crate) fn last_index(&self) -> u64 {
        let (_, last) = self.shared.cache.lock().bounds();
        last.map_or(0, |last| last.index)
    }

    /// Index of the newest durable entry.
    pub(crate) fn durable_index(&self) -> u64 {
        self.shared.cache.lock().durable().saturating_sub(1)
    }

    /// Returns when the entries up to `index` are durable, or purged because a snapshot has them.
    pub(crate) async fn wait_until_durable(&self, index: u64) {
        while self.durable_index() < index {
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// The newest durable vote.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.shared.cache.lock().vote
    }

    /// Whether more entries can be appended without waiting. The limits are the queue, the memory,
    /// and the journal if the disk is full. An `append` beyond them can block all of openraft.
    /// O(1).
    pub(crate) fn has_capacity(&self) -> bool {
        let Some(queue) = self.queue.upgrade() else {
            return true;
        };
        let waiting = MAX_QUEUED_BYTES / PERMIT_BYTES - self.shared.permits.available_permits();
        self.shared
            .backpressure
            .has_capacity((waiting * PERMIT_BYTES) as u64)
            && waiting < MAX_QUEUED_BYTES / PERMIT_BYTES / 2
            && queue.capacity() > MAX_QUEUED_WRITES / 2
    }

    /// Returns when more entries can be appended.
    pub(crate) async fn wait_for_capacity(&self) {
        while !self.has_capacity() {
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Since when the disk has been full. `None` if it is not full.
    pub(crate) fn full_since(&self) -> Option<Instant> {
        self.shared.backpressure.full_since()
    }

    /// Duration of the current flush so far.
    pub(crate) fn flushing_for(&self) -> Option<Duration> {
        self.shared.backpressure.flushing_for()
    }

    /// Call this regularly. If the disk was full, it checks whether there is space again.
    pub(crate) fn check_disk(&self) {
        if let Some(queue) = self.queue.upgrade() {
            // If the queue is full, the writer is busy, and checks the disk by itself.
            let _ = queue.try_send(WriteRequest::Tick);
        }
    }

    /// Call when the node stops. Writes that wait for space on the disk fail then.
    pub(crate) fn cancel_waits(&self) {
        self.shared.backpressure.close();
    }

    /// Whether the log can be written.
    ///
    /// # Errors
    /// Why it cannot.
    pub(crate) fn check(&self) -> Result<(), LogError> {
        self.shared.cache.lock().check()
    }

    pub(crate) fn stats(&self) -> Arc<FlushStats> {
        self.shared.stats.clone()
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let (last_purged_log_id, last_log_id) = self.shared.cache.lock().bounds();
        Ok(LogState {
            last_purged_log_id,
            last_log_id,
        })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        failpoints::pass(Point::VoteBefore);
        if mutants::active(Mutant::VoteNotSynced) {
            self.shared.cache.lock().vote = Some(*vote);
            return Ok(());
        }
        let (done, answer) = oneshot::channel();
        self.reserve()
            .await?
            .send(WriteRequest::Vote { vote: *vote, done });
        answer.await.unwrap_or_else(|_| Err(self.closed()))?;
        failpoints::pass(Point::VoteAfter);
        Ok(())
    }

    /// Written with the next write of other data. After a crash an older value may be found, and
    /// openraft gets the rest from the leader.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.shared.cache.lock().committed = committed;
        Ok(())
    }

    /// At most the newest entry: `committed` may have been written before the entries.
    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        let cache = self.shared.cache.lock();
        Ok(cache.committed.min(cache.bounds().1))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        failpoints::pass(Point::AppendBefore);
        let entries: Vec<_> = entries.into_iter().collect();
        let bytes = entries.iter().map(weight).sum::<usize>();
        check_lengths(&entries)?;
        let units = (bytes / PERMIT_BYTES + 1).min(MAX_QUEUED_BYTES / PERMIT_BYTES);
        let permits = self.shared.permits.clone();
        let permit = permits
            .acquire_many_owned(u32::try_from(units).unwrap_or(u32::MAX))
            .await;
        let permit = permit.map_err(|_| self.closed())?;
        let place = self.reserve().await?;
        // Nothing waits from here on. So a cancelled call never leaves an entry in memory that is
        // not written.
        let (begin, epoch) = {
            let mut cache = self.shared.cache.lock();
            cache.append(&entries)?;
            (cache.begin(), cache.epoch())
        };
        let mut done = callback;
        if mutants::active(Mutant::AckBeforeFlush) {
            std::mem::replace(&mut done, IOFlushed::noop()).io_completed(Ok(()));
        }
        place.send(WriteRequest::Append {
            entries,
            begin,
            epoch,
            done,
            permit,
        });
        failpoints::pass(Point::AppendAfter);
        Ok(())
    }

    /// Returns before the removal is durable. The removed entries were not committed, and those
    /// that replace them become durable after the removal.
    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        failpoints::pass(Point::TruncateBefore);
        let place = self.reserve().await?;
        if let Some(truncated) = self.shared.cache.lock().truncate_after(last_log_id)? {
            place.send(WriteRequest::Truncate(truncated));
        }
        Ok(())
    }

    /// Returns before the purge is durable. An entry that exists again after a crash is covered by
    /// the snapshot.
    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        failpoints::pass(Point::PurgeBefore);
        let place = self.reserve().await?;
        if self.shared.cache.lock().purge(log_id) {
            place.send(WriteRequest::Purge(log_id));
        }
        Ok(())
    }
}

/// Entries that cannot be written must be rejected before any of them is.
fn check_lengths(entries: &[Entry]) -> Result<(), LogError> {
    for entry in entries {
        if let EntryPayload::Normal(payload) = &entry.payload
            && payload.0.len() > MAX_PAYLOAD_BYTES
        {
            let what = format!(
                "entry {} has {} bytes, but at most {MAX_PAYLOAD_BYTES} are allowed",
                entry.log_id,
                payload.0.len()
            );
            return Err(LogError::refused(what));
        }
    }
    Ok(())
}

/// Longest payload of an entry.
pub(crate) const MAX_PAYLOAD_BYTES: usize = codec::MAX_BODY_BYTES - 1024;

//! Writes snapshots, and waits if the disk is full.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use openraft::RaftSnapshotBuilder;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{SharedState, Snapshot, SnapshotFile, SnapshotFileError, SnapshotHead};
use crate::storage::threads::Threads;
use crate::types::{SnapshotMeta, TypeConfig};

/// Pause between two attempts to write a snapshot on a full disk.
const RETRY_EVERY: Duration = Duration::from_secs(1);

/// An entry that takes longer while a snapshot is built counts as delayed.
const DELAYED_APPLY: Duration = Duration::from_millis(20);

/// Statistics of entries that are applied while a snapshot is built. They are logged with the
/// snapshot.
#[derive(Default)]
pub(super) struct ApplyStats {
    building: AtomicBool,
    applies: AtomicU64,
    /// Number of entries that took longer than [`DELAYED_APPLY`].
    delayed: AtomicU64,
    slowest_us: AtomicU64,
}

impl ApplyStats {
    pub(super) fn begin(&self) {
        self.applies.store(0, Relaxed);
        self.delayed.store(0, Relaxed);
        self.slowest_us.store(0, Relaxed);
        self.building.store(true, Relaxed);
    }

    pub(super) fn applied(&self, took: Duration) {
        if self.building.load(Relaxed) {
            let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
            self.applies.fetch_add(1, Relaxed);
            self.delayed.fetch_add(u64::from(took > DELAYED_APPLY), Relaxed);
            self.slowest_us.fetch_max(us, Relaxed);
        }
    }
}

/// Writes a snapshot while entries are applied.
pub(crate) struct SnapshotBuilder {
    pub(super) folder: PathBuf,
    pub(super) apply_stats: Arc<ApplyStats>,
    pub(super) state: Option<(SnapshotHead, brama_core::format::snapshot::Frozen)>,
    pub(super) shared: SharedState,
    pub(super) stop: CancellationToken,
    pub(super) threads: Arc<dyn Threads>,
    pub(super) publish_newest: watch::Sender<Option<(SnapshotMeta, SnapshotFile)>>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let mut attempts = 0;
        let (meta, file) = loop {
            // After a wait for space, the current state is used. Keeping the old one would cost
            // memory.
            let (head, frozen) = self.state.take().unwrap_or_else(|| self.shared.freeze());
            let folder = self.folder.clone();
            let started = Instant::now();
            let written = self.threads.blocking(move || {
                let file = SnapshotFile::write(&folder, &head, &frozen)?;
                Ok::<_, SnapshotFileError>((head.meta, file))
            });
            match written.await.map_err(io::Error::other)? {
                Ok((meta, file)) => {
                    let (took, bytes) = (started.elapsed(), file.bytes());
                    self.shared.stats.built.record(took, bytes);
                    self.shared.stats.snapshot_bytes.store(bytes, Relaxed);
                    self.apply_stats.building.store(false, Relaxed);
                    tracing::info!(
                        bytes,
                        took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
                        index = meta.last_log_id.map(|id| id.index),
                        applies = self.apply_stats.applies.load(Relaxed),
                        applies_held_up = self.apply_stats.delayed.load(Relaxed),
                        slowest_apply_us = self.apply_stats.slowest_us.load(Relaxed),
                        "wrote a snapshot"
                    );
                    break (meta, file);
                }
                Err(error) => wait_for_space(error, &mut attempts, &self.stop).await?,
            }
        };
        self.publish_newest
            .send_replace(Some((meta.clone(), file.clone())));
        Ok(Snapshot { meta, snapshot: file })
    }
}

/// Pauses after an error because of a full disk. Other errors are returned, and stop openraft.
///
/// # Errors
/// When the disk is not full, or the node stops.
pub(super) async fn wait_for_space(
    error: SnapshotFileError,
    attempts: &mut u32,
    stop: &CancellationToken,
) -> Result<(), io::Error> {
    if !error.is_disk_full() || stop.is_cancelled() {
        return Err(io::Error::other(error));
    }
    if *attempts == 0 {
        tracing::warn!(%error, "the disk has no space for a snapshot; retrying every second");
    }
    *attempts = attempts.saturating_add(1);
    // When the node stops, the next attempt is the last one.
    let _ = tokio::time::timeout(RETRY_EVERY, stop.cancelled()).await;
    Ok(())
}

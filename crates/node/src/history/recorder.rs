//! Reads the event log for the history, on a thread of its own.
//!
//! The thread reads the log a few times a second, like a slow subscriber. So writes never wait for
//! it. If the log no longer has the events that it needs, the minute is copied from another node.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::park_timeout;
use std::time::{Duration, Instant};

use brama_core::ClusterTime;
use brama_core::event::event_log::KeptEvent;
use brama_history::{History, StoreError};
use brama_raft::DiskState;

use super::peers::PeerHistory;
use super::{HistoryState, Shared};

/// Events that are read at once. The log is locked while they are read.
const PAGE: usize = 1024;
const PAUSE: Duration = Duration::from_millis(200);
/// After a start, the node applies its log faster than events arrive later.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const FIRST_PAUSES: Duration = Duration::from_secs(10);
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before the folder is opened again.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// The time in which removed files become free space.
const SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// Records until the node stops.
pub(super) fn run(shared: &Shared) {
    let Some(history) = open(shared) else { return };
    shared
        .replica
        .serve_history(Arc::new(PeerHistory::new(history.clone(), shared.state.clone())));
    // The handler of requests has set it only if nobody else did.
    let _ = shared.history.set(history.clone());
    shared.set_state(HistoryState::Recording);
    Recording::new(shared, &history).run();
    if let Err(error) = history.checkpoint(0) {
        tracing::warn!(%error, "the last minute of history was not written");
    }
    history.close();
}

/// Waits until the node belongs to a cluster, and opens the folder.
fn open(shared: &Shared) -> Option<Arc<History>> {
    let mut has_failed = false;
    while !shared.is_stopping() {
        let Some(cluster) = shared.replica.cluster_id() else {
            park_timeout(PAUSE);
            continue;
        };
        match History::open(&shared.folder, cluster) {
            Ok(history) => return Some(Arc::new(history)),
            Err(error) => {
                if !std::mem::replace(&mut has_failed, true) {
                    tracing::warn!(%error, "the history cannot be opened; the node works without it and tries again");
                }
                shared.set_state(HistoryState::Failed);
                park_timeout(RETRY_PAUSE);
            }
        }
    }
    None
}

/// The next events of the log.
enum Page {
    Events(Vec<KeptEvent>),
    /// There are no more, up to this time.
    End(ClusterTime),
    /// The log begins after this revision.
    Missing(u64),
}

struct Recording<'a> {
    shared: &'a Shared,
    history: &'a History,
    started_at: Instant,
    space_checked_at: Option<Instant>,
    checkpoint_at: Instant,
    has_write_error: bool,
    has_audit_error: bool,
}

impl<'a> Recording<'a> {
    fn new(shared: &'a Shared, history: &'a History) -> Self {
        Self {
            shared,
            history,
            started_at: Instant::now(),
            space_checked_at: None,
            checkpoint_at: Instant::now(),
            has_write_error: false,
            has_audit_error: false,
        }
    }

    fn run(&mut self) {
        while !self.shared.is_stopping() {
            self.write_audit();
            if !self.has_space() {
                park_timeout(SPACE_INTERVAL);
                continue;
            }
            let is_behind = self.read_page();
            self.write_checkpoint();
            if !is_behind {
                let is_new = self.started_at.elapsed() < FIRST_PAUSES;
                park_timeout(if is_new { FIRST_PAUSE } else { PAUSE });
            }
        }
        // The last events before the stop.
        self.write_audit();
        while self.has_space() && self.read_page() {}
    }

    /// Writes the changes that people made, also when the minutes have reached their size limit.
    fn write_audit(&mut self) {
        let replica = &self.shared.replica;
        let newest = replica.read(|machine| machine.revision());
        while !matches!(
            replica.disk_state(),
            DiskState::Low { .. } | DiskState::Full { .. }
        ) {
            let position = self.history.audit_position();
            let events = replica.read(|machine| machine.audited_after(position, PAGE));
            let written = self.history.record_audited(&events);
            let had_error = std::mem::replace(&mut self.has_audit_error, written.is_err());
            if let (Err(error), false) = (&written, had_error) {
                tracing::warn!(%error, "the audit cannot be written now; it is tried again");
            }
            if written.is_err() || events.len() < PAGE {
                break;
            }
        }
        self.shared.audited.store(newest, Relaxed);
    }

    /// Returns whether there may be more events.
    fn read_page(&mut self) -> bool {
        let position = self.history.position();
        let page = self
            .shared
            .replica
            .read(|machine| match machine.events_after(position, PAGE) {
                Ok(events) if events.is_empty() => Page::End(machine.time()),
                Ok(events) => Page::Events(events),
                Err(compacted) => Page::Missing(compacted.oldest.saturating_sub(1)),
            });
        match page {
            Page::Events(events) => {
                let written = self.history.record(events.iter().map(|event| &**event));
                self.note(written);
                events.len() == PAGE
            }
            Page::End(time) => {
                let written = self.history.advance(time);
                self.note(written);
                false
            }
            Page::Missing(until) => {
                tracing::debug!(
                    position,
                    until,
                    "the event log no longer has all events for the history; other nodes may have them"
                );
                self.history.skip_to(until);
                true
            }
        }
    }

    fn write_checkpoint(&mut self) {
        if self.checkpoint_at.elapsed() < CHECKPOINT_INTERVAL {
            return;
        }
        self.checkpoint_at = Instant::now();
        let kept = self.shared.replica.read(|machine| machine.limits().max_events);
        let written = self.history.checkpoint((kept / 2).max(1));
        self.note(written);
    }

    /// Logs the first of several errors.
    fn note(&mut self, written: Result<(), StoreError>) {
        match written {
            Ok(()) => self.has_write_error = false,
            Err(error) => {
                if error.is_disk_full() {
                    self.shared.set_state(HistoryState::NoSpace);
                }
                if !std::mem::replace(&mut self.has_write_error, true) {
                    tracing::warn!(%error, "a minute of history cannot be written now; it is tried again");
                }
            }
        }
    }

    /// Whether history may use the disk. When space becomes scarce, it gives back its own: first
    /// the oldest days, at last the current one.
    fn has_space(&mut self) -> bool {
        let is_recording = *self.shared.state.lock() == HistoryState::Recording;
        if self
            .space_checked_at
            .is_some_and(|at| at.elapsed() < SPACE_INTERVAL)
        {
            return is_recording;
        }
        self.space_checked_at = Some(Instant::now());
        let reserve = self.shared.min_free_bytes.saturating_mul(2);
        // Not at the same value, or history would stop and begin all the time.
        let needed = if is_recording {
            reserve
        } else {
            reserve.saturating_add(reserve / 4)
        };
        let is_enough = match self.shared.replica.disk_state() {
            DiskState::Ok { free_bytes } => free_bytes.is_none_or(|free| free >= needed),
            DiskState::Low { .. } | DiskState::Full { .. } => false,
            // Writes would only wait.
            DiskState::Slow { .. } => return is_recording,
        };
        if is_enough && !is_recording && self.shared.fits_limit() {
            tracing::info!("history is recorded again");
            self.shared.set_state(HistoryState::Recording);
        } else if !is_enough && !self.history.remove_oldest() && is_recording {
            tracing::warn!(
                needed_bytes = needed,
                "the disk is almost full: history is not recorded until there is space"
            );
            self.shared.set_state(HistoryState::NoSpace);
        } else if is_recording && !self.shared.fits_limit() {
            tracing::warn!(
                max_bytes = self.shared.config.max_bytes,
                "the history of today has reached history.max_bytes: only the audit is recorded until tomorrow"
            );
            self.shared.set_state(HistoryState::NoSpace);
        }
        *self.shared.state.lock() == HistoryState::Recording
    }
}

impl Shared {
    /// Whether the days that are left are within the limit.
    fn fits_limit(&self) -> bool {
        let usage = *self.usage.lock();
        usage.days > 1 || usage.bytes <= self.config.max_bytes
    }
}

//! Statistics of a replica, for metrics.
//!
//! Each part counts with its own atomics. [`NodeStats`] is a copy of all of them at one moment. A
//! new statistic needs a field there, and a line in [`Replica::stats`](crate::Replica::stats).

pub(crate) mod replication_lag;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use brama_histogram::{BYTES, Distribution, Histogram, LONG_MICROS, NUMBERS, SHORT_MICROS};
use parking_lot::Mutex;

use self::replication_lag::ReplicationLag;

/// Counted since this process started the replica, unless a field says "now".
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeStats {
    /// Duration of log flushes in microseconds. A flush is one write and one `fdatasync`.
    pub flush_micros: Distribution,
    /// Entries per flush.
    pub flush_entries: Distribution,
    /// Bytes of entries per flush.
    pub flush_bytes: Distribution,
    /// Flushes that took so long that they were logged.
    pub slow_flushes: u64,
    /// Time to apply one entry, in microseconds.
    pub apply_micros: Distribution,
    /// Commands per applied entry. Entries that only carry the time have none.
    pub entry_commands: Distribution,
    /// Entries whose application took so long that it was logged.
    pub slow_applies: u64,
    /// Delay between the deadline of a timer and its application, in microseconds. Counted on the
    /// leader only.
    pub timer_micros: Distribution,
    /// Snapshots that this node built.
    pub snapshots_built: SnapshotStats,
    /// Snapshots that this node received from the leader.
    pub snapshots_installed: SnapshotStats,
    /// Size of the newest snapshot on disk now, in bytes. 0 if none exists.
    pub snapshot_bytes: u64,
    /// Requests that this node forwarded to the leader: (request, result, count).
    pub forwarded: Vec<(&'static str, &'static str, u64)>,
    /// Elections in which this node was a candidate.
    pub elections: u64,
    /// How often this node saw a new leader, or the same one in a new term.
    pub leader_changes: u64,
    /// Groups of commands that wait for a log entry now. Leader only.
    pub waiting_commands: u64,
    /// Requests that wait to be forwarded to the leader now. Followers only.
    pub waiting_forwards: u64,
    /// Time since each other member last responded, or since this node was elected. Leader only.
    pub peer_silence: Vec<(u64, Duration)>,
    /// How long each other member has lacked an entry. Leader only.
    pub peer_behind: Vec<(u64, Duration)>,
}

/// Statistics of built or installed snapshots.
#[derive(Clone, Debug)]
pub struct SnapshotStats {
    /// Duration in microseconds.
    pub micros: Distribution,
    /// Total size in bytes.
    pub bytes: u64,
}

/// Counters of the state store.
#[derive(Debug)]
pub(crate) struct StateStats {
    pub(crate) apply_micros: Histogram,
    pub(crate) entry_commands: Histogram,
    pub(crate) slow_applies: AtomicU64,
    pub(crate) timer_micros: Histogram,
    pub(crate) built: SnapshotCounters,
    pub(crate) installed: SnapshotCounters,
    pub(crate) snapshot_bytes: AtomicU64,
}

impl Default for StateStats {
    fn default() -> Self {
        Self {
            apply_micros: Histogram::new(SHORT_MICROS),
            entry_commands: Histogram::new(NUMBERS),
            slow_applies: AtomicU64::new(0),
            timer_micros: Histogram::new(SHORT_MICROS),
            built: SnapshotCounters::default(),
            installed: SnapshotCounters::default(),
            snapshot_bytes: AtomicU64::new(0),
        }
    }
}

#[derive(Debug)]
pub(crate) struct SnapshotCounters {
    micros: Histogram,
    bytes: AtomicU64,
}

impl Default for SnapshotCounters {
    fn default() -> Self {
        Self {
            micros: Histogram::new(LONG_MICROS),
            bytes: AtomicU64::new(0),
        }
    }
}

impl SnapshotCounters {
    pub(crate) fn record(&self, took: Duration, bytes: u64) {
        self.micros.observe_micros(took);
        self.bytes.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn read(&self) -> SnapshotStats {
        SnapshotStats {
            micros: self.micros.read(),
            bytes: self.bytes.load(Relaxed),
        }
    }
}

/// Histograms of log flushes.
#[derive(Debug)]
pub(crate) struct FlushHistograms {
    pub(crate) micros: Histogram,
    pub(crate) entries: Histogram,
    pub(crate) bytes: Histogram,
}

impl Default for FlushHistograms {
    fn default() -> Self {
        Self {
            micros: Histogram::new(SHORT_MICROS),
            entries: Histogram::new(NUMBERS),
            bytes: Histogram::new(BYTES),
        }
    }
}

/// Counters of elections and of this node's time as leader.
#[derive(Debug, Default)]
pub(crate) struct LeaderStats {
    pub(crate) elections: AtomicU64,
    pub(crate) leader_changes: AtomicU64,
    leading_since: Mutex<Option<Instant>>,
    pub(crate) replication_lag: ReplicationLag,
}

impl LeaderStats {
    /// Records whether this node leads now.
    pub(crate) fn set_leading(&self, leads: bool) {
        let mut since = self.leading_since.lock();
        *since = leads.then(|| since.unwrap_or_else(Instant::now));
    }

    /// How long this node has led. `None` if it does not lead.
    pub(crate) fn leading_for(&self) -> Option<Duration> {
        self.leading_since.lock().map(|since| since.elapsed())
    }
}

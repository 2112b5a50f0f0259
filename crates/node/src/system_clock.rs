//! The clocks of this machine. No other file reads them for decisions.
//!
//! `brama_raft` derives cluster time from them: the monotonic clock measures durations. The wall
//! clock only corrects cluster time slowly, and restores it after an outage of the whole cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use brama_raft::TimeSource;

/// `CLOCK_MONOTONIC` and the wall clock. The monotonic time is zero when the clock is created.
#[derive(Clone, Debug)]
pub struct SystemClock {
    start: Instant,
    skipped_ms: Arc<AtomicU64>,
}

impl SystemClock {
    /// Advances the monotonic time of this clock and its clones, so that a test need not wait.
    pub fn skip_ms(&self, ms: u64) {
        self.skipped_ms.fetch_add(ms, Ordering::Relaxed);
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self {
            start: Instant::now(),
            skipped_ms: Arc::default(),
        }
    }
}

impl TimeSource for SystemClock {
    fn monotonic(&self) -> Duration {
        self.start.elapsed() + Duration::from_millis(self.skipped_ms.load(Ordering::Relaxed))
    }

    fn wall(&self) -> Duration {
        // A wall clock before 1970 is wrong anyway, so the epoch is as good. No decision depends on
        // the wall clock of one node alone.
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}

//! The clocks of this machine. No other file reads them for decisions.
//!
//! `brama_raft` derives cluster time from them: the monotonic clock measures durations. The wall
//! clock only corrects cluster time slowly, and restores it after an outage of the whole cluster.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use brama_raft::TimeSource;

/// `CLOCK_MONOTONIC` and the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct SystemClock {
    start: Instant,
}

impl SystemClock {
    /// The monotonic time begins at zero now.
    pub fn new() -> Self {
        Self {
            start: Instant::now(),
        }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl TimeSource for SystemClock {
    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }

    fn wall(&self) -> Duration {
        // A wall clock before 1970 is wrong anyway, so the epoch is as good. No decision depends on
        // the wall clock of one node alone.
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}

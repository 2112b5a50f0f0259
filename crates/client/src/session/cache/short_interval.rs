//! Tracks the shortest report interval that the view of any circuit asks for, and wakes the report
//! task when it gets shorter. A circuit with a short window needs reports more often than usual.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;

/// The shortest `every_ms` in the views of all circuits.
#[derive(Debug)]
pub(crate) struct ShortInterval {
    /// The interval in milliseconds, or [`NEVER`].
    interval: AtomicU64,
    pub(crate) shortened: Notify,
}

const NEVER: u64 = u64::MAX;

impl Default for ShortInterval {
    fn default() -> Self {
        Self {
            interval: AtomicU64::new(NEVER),
            shortened: Notify::new(),
        }
    }
}

impl ShortInterval {
    /// `None`: no circuit has one.
    pub(crate) fn interval(&self) -> Option<Duration> {
        match self.interval.load(Ordering::Relaxed) {
            NEVER => None,
            ms => Some(Duration::from_millis(ms)),
        }
    }

    /// A circuit needs reports with this interval at least.
    pub(super) fn shorten(&self, interval: Duration) {
        let ms = millis(interval);
        if self.interval.fetch_min(ms, Ordering::Relaxed) > ms {
            self.shortened.notify_one();
        }
    }

    /// Sets the interval to what `find` returns, or to a shorter one that a view sets meanwhile.
    pub(crate) fn recompute(&self, find: impl FnOnce() -> Option<Duration>) {
        self.interval.store(NEVER, Ordering::Relaxed);
        self.interval
            .fetch_min(find().map_or(NEVER, millis), Ordering::Relaxed);
    }
}

fn millis(interval: Duration) -> u64 {
    u64::try_from(interval.as_millis()).unwrap_or(NEVER)
}

//! Backpressure: tells other threads whether the log accepts more entries.
//!
//! A disk can be full, slow, or stop responding. Then more and more writes wait, until an `append`
//! blocks openraft's only task, and with it votes and heartbeats. So callers check
//! [`Backpressure::has_capacity`] before they append: the leader before it proposes, and a follower
//! before it accepts entries.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use tokio::sync::watch;

/// Reserved in the journal for writes that cannot wait: votes, the first entry of a new leader, and
/// requests that were accepted before.
const RESERVED_BYTES: u64 = 1536 * 1024;

/// Reading the state is wait-free.
pub(super) struct Backpressure {
    origin: Instant,
    /// Start of the current flush, in microseconds after `origin`, plus one. 0 if none is running.
    flushing_since: AtomicU64,
    /// Bytes that the journal still accepts. `u64::MAX` while the disk is not full.
    remaining: AtomicU64,
    full_since: watch::Sender<Option<Instant>>,
    closing: AtomicBool,
}

impl Default for Backpressure {
    fn default() -> Self {
        Self {
            origin: Instant::now(),
            flushing_since: AtomicU64::new(0),
            remaining: AtomicU64::new(u64::MAX),
            full_since: watch::Sender::new(None),
            closing: AtomicBool::new(false),
        }
    }
}

impl Backpressure {
    pub(super) fn flush_started(&self) {
        let micros = u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX - 1);
        self.flushing_since.store(micros + 1, Relaxed);
    }

    pub(super) fn flush_finished(&self) {
        self.flushing_since.store(0, Relaxed);
    }

    /// Duration of the current flush so far.
    pub(super) fn flushing_for(&self) -> Option<Duration> {
        let since = self.flushing_since.load(Relaxed).checked_sub(1)?;
        Some(self.origin.elapsed().saturating_sub(Duration::from_micros(since)))
    }

    /// Call when the disk is full. The journal still accepts `left` bytes.
    pub(super) fn set_full(&self, remaining: u64) {
        self.remaining.store(remaining, Relaxed);
        self.full_since
            .send_if_modified(|since| since.is_none() && since.replace(Instant::now()).is_none());
    }

    /// Call when the disk is not full. Returns how long it was, if that has just ended.
    pub(super) fn clear_full(&self) -> Option<Duration> {
        // Called after each flush, so the usual case is fast.
        if self.remaining.swap(u64::MAX, Relaxed) == u64::MAX {
            return None;
        }
        let mut was_full = None;
        self.full_since.send_if_modified(|since| {
            was_full = since.take();
            was_full.is_some()
        });
        was_full.map(|since| since.elapsed())
    }

    pub(super) fn full_since(&self) -> Option<Instant> {
        *self.full_since.borrow()
    }

    /// Whether the journal accepts more entries, while `waiting` bytes are queued.
    pub(super) fn has_capacity(&self, waiting: u64) -> bool {
        self.remaining.load(Relaxed).saturating_sub(waiting) > RESERVED_BYTES
    }

    /// Returns when the disk is not full.
    pub(super) async fn wait_for_space(&self) {
        let mut full = self.full_since.subscribe();
        // The sender lives as long as `self`.
        let _ = full.wait_for(Option::is_none).await;
    }

    /// Call when the log is closed. Writes no longer wait for space then.
    pub(super) fn close(&self) {
        self.closing.store(true, Relaxed);
    }

    pub(super) fn is_closing(&self) -> bool {
        self.closing.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Also if it is detected in several ways.
    #[test]
    fn the_end_of_a_full_disk_is_reported_once() {
        let backpressure = Backpressure::default();
        assert_eq!(backpressure.clear_full(), None, "it was never full");
        backpressure.set_full(1000);
        backpressure.set_full(500);
        assert!(backpressure.full_since().is_some());
        assert!(backpressure.clear_full().is_some());
        assert_eq!(backpressure.clear_full(), None);
        assert!(backpressure.full_since().is_none());
    }
}

//! Learns whether the streams of an upstream normally pause for longer than the timeout.
//!
//! Such a stream waits for its next event, and not in a queue. So its latency is the time until its
//! response headers, and those headers are enough to show a recovery.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Long pauses no longer count as normal if no stream has shown them for this long.
const PAUSE_MEMORY: Duration = Duration::from_secs(600);

/// For each kind of [`Stream`], when one has last shown that long pauses are normal.
#[derive(Debug, Default)]
pub(crate) struct StreamPauses([Mutex<Option<Instant>>; 2]);

/// A body without a length. The kinds are kept apart, because one upstream can have both.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stream {
    Events,
    Other,
}

impl StreamPauses {
    /// A stream has outlasted a long pause, and pauses again. One pause alone can be a hang.
    pub(crate) fn on_normal_pause(&self, stream: Stream, now: Instant) {
        *self.0[stream as usize].lock() = Some(now);
    }

    pub(crate) fn are_normal(&self, stream: Stream, now: Instant) -> bool {
        (self.0[stream as usize].lock()).is_some_and(|at| now < at + PAUSE_MEMORY)
    }
}

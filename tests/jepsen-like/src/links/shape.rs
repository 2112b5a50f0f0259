//! The behaviour of a link, and its measured effects.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::Serialize;

/// The behaviour of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Shape {
    /// Data passes unchanged.
    #[default]
    Clean,
    /// All data is delayed, in order.
    Slow {
        /// The minimum delay.
        delay: Duration,
        /// The maximum additional delay, random for each chunk.
        jitter: Duration,
    },
    /// The bandwidth is limited.
    Throttled {
        /// The limit for each connection and direction.
        bytes_per_second: u32,
    },
    /// No data passes, and connections stay open. All data arrives when the behaviour changes.
    Frozen,
    /// Connections end with an RST, including new ones.
    Reset,
    /// Each connection ends with an RST after a number of bytes, even within a message.
    CutAfter {
        /// The number of bytes in both directions together.
        bytes: u64,
    },
}

impl Shape {
    /// A link on which a response arrives this long after its request.
    pub fn round_trip(time: Duration) -> Self {
        Self::Slow {
            delay: time / 2,
            jitter: Duration::ZERO,
        }
    }
}

/// Counts the effects of a proxy since its start.
#[derive(Debug, Default)]
pub struct Effects {
    pub(super) held_back: AtomicU64,
    pub(super) resets: AtomicU64,
}

/// The values of [`Effects`] at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Delayed chunks of data.
    pub held_back: u64,
    /// Connections that the link ended with an RST.
    pub resets: u64,
}

impl Effects {
    /// The current values.
    pub fn counts(&self) -> Counts {
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        Counts {
            held_back: read(&self.held_back),
            resets: read(&self.resets),
        }
    }

    pub(super) fn count(count: &AtomicU64) {
        count.fetch_add(1, Ordering::Relaxed);
    }
}

impl Counts {
    /// The effects of this behaviour since `before`; `None` if there are none.
    pub fn proof(&self, before: &Self, shape: Shape) -> Option<String> {
        let held_back = self.held_back - before.held_back;
        let resets = self.resets - before.resets;
        match shape {
            Shape::Clean => None,
            Shape::Slow { .. } | Shape::Throttled { .. } | Shape::Frozen => {
                (held_back > 0).then(|| format!("{held_back} chunks delayed"))
            }
            Shape::Reset | Shape::CutAfter { .. } => (resets > 0).then(|| format!("{resets} resets")),
        }
    }
}

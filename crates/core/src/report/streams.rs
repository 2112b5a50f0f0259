//! Streams, which a client reports twice: at their first item, and at their end.
//!
//! The first item is the dependency's answer, so the rules count it as a success at that moment.
//! Otherwise old streams that end well would hide a new outage. The totals count a stream once, at
//! its end.
//!
//! A first item must not excuse streams that break later. So after a broken stream, views tell the
//! clients to report only the ends, until one is a success.

use serde::{Deserialize, Serialize};

use crate::limits::MAX_OUTCOMES;

/// The streams of a report item.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Streams {
    /// The successes that are the first item of a stream. The totals leave them out.
    pub first_items: u64,
    /// The streams that have ended well after such a success. They count only in the totals.
    pub completed: u64,
    /// The failures that came after the first item of a stream.
    pub broken: u64,
}

impl Streams {
    /// The successes that the totals get from an item with so many `successes`.
    pub(crate) fn total_successes(self, successes: u64) -> u64 {
        (successes.saturating_sub(self.first_items) + self.completed).min(MAX_OUTCOMES)
    }
}

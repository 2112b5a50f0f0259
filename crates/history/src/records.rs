//! What is stored, and what nodes exchange.

use serde::{Deserialize, Serialize};

/// A complete minute: its outcomes and events are those of the revisions `after + 1` to `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MinuteHeader {
    /// Counted from 1970.
    pub minute: u32,
    /// The last revision before the minute.
    pub after: u64,
    /// The last revision of the minute.
    pub last: u64,
    /// The sum of the hashes of all its records. It is the same on all nodes.
    pub hash: u64,
}

/// What is stored of one circuit, in its encoding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CircuitRecords {
    /// See [`circuit_key`](crate::circuit_key).
    pub key: String,
    /// The minutes with outcomes, each with a [`CircuitMinute`](crate::CircuitMinute).
    pub cells: Vec<(u32, Vec<u8>)>,
    /// The events: minute, revision, and a `brama.v1.Event` without its name.
    pub events: Vec<(u32, u64, Vec<u8>)>,
}

impl CircuitRecords {
    /// Splits the records into parts of at most about a megabyte.
    pub fn into_parts(self) -> impl Iterator<Item = Self> {
        /// Each can have some kilobytes.
        const EVENTS: usize = 200;
        let (mut cells, mut events) = (Some(self.cells), self.events.into_iter());
        std::iter::from_fn(move || {
            (cells.is_some() || events.len() > 0).then(|| Self {
                key: self.key.clone(),
                cells: cells.take().unwrap_or_default(),
                events: events.by_ref().take(EVENTS).collect(),
            })
        })
    }
}

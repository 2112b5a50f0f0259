//! Remembers which of a circuit's recent calls came from the clients with the most failures.
//!
//! With the option `min_reporters`, a rate must reach its threshold even [without the worst
//! clients](super::worst_clients). The circuit's window has only sums, so this table says whose
//! calls they are.
//!
//! The table has at most 32 clients ([`MAX_SHARES`]). Any call that is not in the table counts for
//! the rest of the fleet. That applies to the calls of clients with few failures, and to those that
//! a client made before it entered the table.
//!
//! # Terms
//!
//! - A *share* is one client's calls in the window.
//! - The window keeps its calls in numbered *buckets*, and drops the oldest bucket as it moves on.
//! - A *part* of a share has the client's calls in one bucket. It has the number of that bucket, so
//!   its calls leave the share when they leave the window.

use serde::{Deserialize, Serialize};

use crate::circuit::rules::window::WindowCounts;
use crate::limits::MAX_REPORTERS;
use crate::report::Sample;

/// The most clients in the table. That is twice the largest allowed `min_reporters`.
const MAX_SHARES: usize = 2 * MAX_REPORTERS as usize;
/// The most parts of one share. A window that covers a time has fewer buckets than this. A window
/// that covers a number of calls can have more, and the oldest parts are then merged.
const MAX_PARTS: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Shares(Vec<Share>);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Share {
    reporter: u128,
    /// The reporter's calls with their bucket, oldest first.
    parts: Vec<(u64, Sample)>,
}

impl Shares {
    /// Remembers the reporter of the calls that were just added to the window.
    pub(crate) fn add(&mut self, reporter: u128, calls: &Sample, window: &WindowCounts) {
        let known = self.0.iter().position(|share| share.reporter == reporter);
        let Some(index) = known.or_else(|| self.begin(reporter, calls, window)) else {
            return;
        };
        let parts = &mut self.0[index].parts;
        parts.retain(|(bucket, _)| window.contains(*bucket));
        match parts.last_mut() {
            Some((bucket, sum)) if *bucket == window.newest() => *sum = sum.plus(calls),
            _ => parts.push((window.newest(), *calls)),
        }
        if parts.len() > MAX_PARTS {
            let (_, oldest) = parts.remove(0);
            parts[0].1 = parts[0].1.plus(&oldest);
        }
    }

    /// Adds an empty share for a client, and returns its position. If the table is full, a client
    /// with failed or slow calls replaces the client with the fewest of them. Any other client is
    /// not added, and the result is `None`.
    fn begin(&mut self, reporter: u128, calls: &Sample, window: &WindowCounts) -> Option<usize> {
        let bad = |calls: &Sample| calls.failures.saturating_add(calls.slow);
        if self.0.len() == MAX_SHARES {
            if bad(calls) == 0 {
                return None;
            }
            let shares = self.within(window).enumerate();
            let (fewest, _) = shares.min_by_key(|(_, (_, calls))| (bad(calls), calls.calls))?;
            self.0.remove(fewest);
        }
        let parts = Vec::new();
        self.0.push(Share { reporter, parts });
        Some(self.0.len() - 1)
    }

    /// Each reporter with its calls in the window.
    pub(crate) fn within(&self, window: &WindowCounts) -> impl Iterator<Item = (u128, Sample)> {
        self.0.iter().map(|share| {
            let parts = share.parts.iter();
            let inside = parts.map(|(bucket, calls)| window.still_has(*bucket, calls));
            (
                share.reporter,
                inside.fold(Sample::default(), |sum, calls| sum.plus(&calls)),
            )
        })
    }

    /// The number that this table adds to the hash of the replicated state. Nodes compare that hash
    /// to notice that their states differ.
    pub(crate) fn digest_word(&self) -> u64 {
        let newest = self.0.iter().filter_map(|share| share.parts.last());
        newest.fold(0, |word: u64, (_, calls)| {
            word.rotate_left(7) ^ calls.calls ^ calls.failures.rotate_left(32)
        })
    }
}

//! Remembers what the clients with the most failures have added to a circuit's window of recent
//! calls.
//!
//! With the option `min_reporters`, a rate must reach its threshold even [without the worst
//! clients](super::worst_clients). The window has only sums, so this table says whose calls they
//! are. For example, a window has 100 calls with 60 failures. If the table shows that one client
//! made 60 calls and all of them failed, the rest of the fleet has no failure.
//!
//! A *share* is here one client's part of the window. It has nothing to do with a sampling rate. A
//! *reporter* is the id of a client's session, and a [`Sample`] has numbers of calls, failures and
//! slow calls. The window has its calls in numbered *buckets*. A share uses the same numbers, so
//! that its calls expire with the window's.
//!
//! The table has at most [`MAX_SHARES`] clients. All other calls count for the rest of the fleet:
//! the calls of clients with few failures, and those that a client made before it entered the
//! table.

use serde::{Deserialize, Serialize};

use crate::circuit::rules::window::WindowCounts;
use crate::limits::MAX_REPORTERS;
use crate::report::Sample;

/// The most clients in the table: twice as many as a rule can leave out.
const MAX_SHARES: usize = 2 * MAX_REPORTERS as usize;
/// The most parts of one share. A window of time has fewer buckets than this. In a window of calls,
/// the oldest parts are merged.
const MAX_PARTS: usize = 16;

/// The shares of one window.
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

    /// Adds an empty share. In a full table, a client with failures replaces the one with the
    /// fewest.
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

    /// A summary for the state hash.
    pub(crate) fn digest_word(&self) -> u64 {
        let newest = self.0.iter().filter_map(|share| share.parts.last());
        newest.fold(0, |word: u64, (_, calls)| {
            word.rotate_left(7) ^ calls.calls ^ calls.failures.rotate_left(32)
        })
    }
}

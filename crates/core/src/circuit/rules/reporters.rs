//! Remembers which clients have reported failures, so that `min_reporters` can keep one sick
//! replica from opening a circuit for a healthy fleet.
//!
//! A reporter is the session of a client. All reports without a session count as one reporter,
//! [`WITHOUT_SESSION`]. At most [`MAX_REPORTERS`] are remembered, which is enough for every rule.

use serde::{Deserialize, Serialize};

use crate::limits::MAX_REPORTERS;
use crate::types::time::OptionalTime;

/// The reporter of all reports without a session.
pub(crate) const WITHOUT_SESSION: u128 = 0;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RunReporters(Vec<u128>);

impl RunReporters {
    pub(crate) fn add(&mut self, reporter: u128) {
        if self.0.len() < MAX_REPORTERS as usize && !self.0.contains(&reporter) {
            self.0.push(reporter);
        }
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    pub(crate) fn all(&self) -> &[u128] {
        &self.0
    }
}

/// The reporters of what is in the window, each with the newest bucket of its reports. Those that
/// reported last are at the end.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct WindowReporters(Vec<(u128, u64)>);

impl WindowReporters {
    pub(crate) fn add(&mut self, reporter: u128, bucket: u64) {
        self.0.retain(|(known, _)| *known != reporter);
        if self.0.len() == MAX_REPORTERS as usize {
            self.0.remove(0);
        }
        self.0.push((reporter, bucket));
    }

    /// The buckets have other numbers from now on.
    pub(crate) fn renumber(&mut self, convert: impl Fn(u64) -> u64) {
        for (_, bucket) in &mut self.0 {
            *bucket = convert(*bucket);
        }
    }

    /// The reporters with a report in a bucket for which `contains` is true.
    pub(crate) fn within(&self, contains: impl Fn(u64) -> bool) -> impl Iterator<Item = u128> {
        let inside = self.0.iter().filter(move |(_, bucket)| contains(*bucket));
        inside.map(|(reporter, _)| *reporter)
    }
}

/// The reporters of a circuit's failures. Only kept while `min_reporters` is more than 1, from the
/// first failure on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Reporters {
    /// Of the failures in the current run. Each run of a class has its own.
    pub(crate) run: RunReporters,
    /// Of failures in the window.
    pub(crate) failed: WindowReporters,
    /// Of slow calls in the window.
    pub(crate) slow: WindowReporters,
    /// The reporters that the last `reporter_suspect` event named, until the suspicion ends.
    pub(crate) suspects: Vec<u128>,
    /// Until when they stop calling. `None`: until a manual command.
    pub(crate) suspected_until: OptionalTime,
}

/// Sorts the reporters, and removes duplicates.
pub(crate) fn distinct(reporters: impl Iterator<Item = u128>) -> Vec<u128> {
    let mut reporters: Vec<u128> = reporters.collect();
    reporters.sort_unstable();
    reporters.dedup();
    reporters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_reporters_is_limited() {
        let (mut run, mut window) = (RunReporters::default(), WindowReporters::default());
        for n in 0..100 {
            for reporter in [n, n / 2] {
                run.add(reporter);
                window.add(reporter, n as u64);
            }
        }
        assert_eq!(run.all(), (0..16).collect::<Vec<u128>>());
        assert_eq!(window.within(|_| true).count(), 16);
        assert_eq!(window.within(|bucket| bucket >= 99).collect::<Vec<_>>(), [99, 49]);
    }
}

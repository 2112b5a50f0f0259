//! Judges whether failures mean something, so that an adaptive circuit does not react to chance.
//!
//! A run of failures means something if the usual failure rate makes it very unlikely. For example,
//! five in a row are enough if 1 % of all calls fail, but not if 30 % do. This module also tells
//! whether a few clients fail, or most of them.

use serde::{Deserialize, Serialize};

use super::traffic::{CALL, scale};
use crate::types::time::ClusterTime;

/// A run of failures is no accident if fewer than one in this number of calls begins one by chance.
const ODDS: u64 = 1_000_000;
/// A run of this length is never an accident.
const CERTAIN_RUN: u64 = 100;
/// The most calls that one report adds to a [`Fraction`].
const MAX_CALLS_OF_REPORT: u64 = 16;

/// The part of the last calls that were bad. `MEMORY`: about twice the number of these calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Fraction<const MEMORY: u64> {
    /// In thousandths of a call.
    bad: u64,
    all: u64,
}

impl<const MEMORY: u64> Fraction<MEMORY> {
    pub(super) fn add(&mut self, bad: u64, all: u64) {
        let counted = all.min(MAX_CALLS_OF_REPORT) * CALL;
        self.bad += scale(counted, bad.min(all), all);
        self.all += counted;
        if self.all >= MEMORY * CALL {
            (self.bad, self.all) = (self.bad / 2, self.all / 2);
        }
    }

    /// In percent. `None`: it has too few calls.
    pub(super) fn percent(&self) -> Option<u64> {
        (self.all >= MEMORY * CALL / 4).then(|| scale(self.bad, 100, self.all))
    }

    /// The length from which a run of bad calls is no accident.
    pub(super) fn unlikely_run(&self) -> u64 {
        // Without calls, one in twenty counts as bad.
        let (bad, all) = (self.bad + CALL, self.all + 20 * CALL);
        let (mut chance, mut run) = (ODDS << 20, 0);
        while chance >= 1 << 20 && run < CERTAIN_RUN {
            (chance, run) = (scale(chance, bad, all), run + 1);
        }
        run
    }
}

/// How the last calls of the clients that reported last have ended, the newest at the end.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct RecentClients(Vec<RecentClient>);

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct RecentClient {
    client: u128,
    is_bad: bool,
    reported_at: ClusterTime,
}

impl RecentClients {
    /// `most`: how many clients it keeps.
    pub(super) fn add(&mut self, client: u128, is_bad: bool, most: usize, now: ClusterTime) {
        self.0.retain(|recent| recent.client != client);
        let excess = (self.0.len() + 1).saturating_sub(most).min(self.0.len());
        self.0.drain(..excess);
        self.0.push(RecentClient {
            client,
            is_bad,
            reported_at: now,
        });
    }

    /// The clients whose calls were bad since `bad_from`, and those whose calls were good within
    /// the last `good_ms` milliseconds.
    pub(super) fn count(&self, bad_from: ClusterTime, good_ms: u64, now: ClusterTime) -> (usize, usize) {
        let is_bad = |recent: &&RecentClient| recent.is_bad && recent.reported_at >= bad_from;
        let is_good = |recent: &&RecentClient| !recent.is_bad && now <= recent.reported_at.plus_ms(good_ms);
        (
            self.0.iter().filter(is_bad).count(),
            self.0.iter().filter(is_good).count(),
        )
    }
}

/// Finds out whether one client has most of the calls (Boyer and Moore's majority vote).
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Majority {
    client: u128,
    lead: u64,
    calls: u64,
}

impl Majority {
    pub(super) fn add(&mut self, client: u128) {
        if self.lead == 0 {
            self.client = client;
        }
        self.lead = if self.client == client {
            self.lead + 1
        } else {
            self.lead - 1
        };
        self.calls += 1;
    }

    /// Whether a client has about 60 % of the calls, or more.
    pub(super) fn exists(&self) -> bool {
        self.lead >= 4 && 5 * self.lead >= self.calls
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_must_be_longer_the_more_calls_fail() {
        let unlikely_run = |bad| {
            let mut failures = Fraction::<512>::default();
            (0..100).for_each(|_| failures.add(bad, 100));
            failures.unlikely_run()
        };
        assert_eq!([0, 1, 15, 30, 50, 100].map(unlikely_run), [3, 4, 8, 12, 19, 100]);
        assert_eq!(Fraction::<512>::default().unlikely_run(), 5);
    }
}

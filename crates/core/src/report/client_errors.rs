//! Counts the successes that were responses with a status from 400 to 499.
//!
//! Such a response fails no rule, because the wrong passwords of users must not stop a fleet. But a
//! revoked key gets the same status, so it does not show that the dependency works either.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// The most statuses that are counted.
const MAX_STATUSES: usize = 16;
const STATUSES: RangeInclusive<u16> = 400..=499;

/// The number of such responses for each of at most 16 statuses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientErrors(Vec<(u16, u64)>);

impl ClientErrors {
    /// The status that a class such as `404` names. `None`: it is no status from 400 to 499.
    pub fn status_of(class: &str) -> Option<u16> {
        (class.parse().ok()).filter(|status| class.len() == 3 && STATUSES.contains(status))
    }

    /// Counts responses. It leaves out a status that is no 4xx, or that has no room.
    pub fn add(&mut self, status: u16, calls: u64) {
        match self.0.binary_search_by_key(&status, |(status, _)| *status) {
            Ok(at) => self.0[at].1 = self.0[at].1.saturating_add(calls),
            Err(at) if calls > 0 && STATUSES.contains(&status) && self.0.len() < MAX_STATUSES => {
                self.0.insert(at, (status, calls));
            }
            Err(_) => {}
        }
    }

    /// Adds the counts of `other`.
    pub fn merge(&mut self, other: &Self) {
        other.iter().for_each(|(status, calls)| self.add(status, calls));
    }

    /// Each status with its count, the lowest first.
    pub fn iter(&self) -> impl Iterator<Item = (u16, u64)> {
        self.0.iter().copied()
    }

    /// The sum of the counts.
    pub fn total(&self) -> u64 {
        self.iter().fold(0, |sum, (_, calls)| sum.saturating_add(calls))
    }

    /// Whether nothing is counted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The counts that fit into so many successes.
    #[must_use]
    pub fn within(&self, mut successes: u64) -> Self {
        let fitting = self.iter().map(|(status, calls)| {
            let calls = calls.min(successes);
            successes -= calls;
            (status, calls)
        });
        fitting.collect()
    }

    /// The status with the highest count.
    pub(crate) fn commonest(&self) -> Option<u16> {
        let highest = self.iter().max_by_key(|(_, calls)| *calls);
        highest.map(|(status, _)| status)
    }
}

impl FromIterator<(u16, u64)> for ClientErrors {
    fn from_iter<I: IntoIterator<Item = (u16, u64)>>(counts: I) -> Self {
        let mut all = Self::default();
        counts
            .into_iter()
            .for_each(|(status, calls)| all.add(status, calls));
        all
    }
}

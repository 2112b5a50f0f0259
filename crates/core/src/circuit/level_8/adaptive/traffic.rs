//! Measures how many calls a fleet wants to make, and how many the dependency answers.
//!
//! Counts are in thousandths of a call, and rates in thousandths of a call a second.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::types::time::ClusterTime;

/// One call, or one call a second.
pub(crate) const CALL: u64 = 1000;
/// A rate is an average over at least this time, in microseconds.
const MIN_TIME: u64 = 1_000_000;
/// After so long a silence, a rate begins again. In microseconds.
const SILENCE: u64 = 30_000_000;
/// The length of a slice of [`Answers`], in milliseconds.
const SLICE_MS: u64 = 100;
const SLICES: usize = 24;

/// A moving average of calls a second. `SECONDS`: its time constant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Rate<const SECONDS: u64> {
    /// Both fade alike.
    calls: u64,
    micros: u64,
    at: ClusterTime,
}

impl<const SECONDS: u64> Rate<SECONDS> {
    /// One report raises the calls by at most a half, because a client that was offline reports
    /// the calls of a long time.
    pub(super) fn add(&mut self, calls: u64, now: ClusterTime) {
        let passed = now.as_micros().saturating_sub(self.at.as_micros());
        if passed > SILENCE {
            *self = Self::default();
        } else {
            let fade = |value| scale(value, SECONDS * 1_000_000, SECONDS * 1_000_000 + passed);
            (self.calls, self.micros) = (fade(self.calls), fade(self.micros) + passed);
        }
        self.calls = self.calls.saturating_add(calls.min(self.calls / 2 + 100 * CALL));
        self.at = now;
    }

    pub(super) fn get(&self) -> u64 {
        scale(self.calls, 1_000_000, self.micros.max(MIN_TIME))
    }

    /// The calls of about the last `SECONDS`.
    pub(super) fn recent_calls(&self) -> u64 {
        self.calls
    }

    pub(super) fn raise_to(&mut self, rate: u64) {
        self.calls = self.calls.max(scale(rate, self.micros.max(MIN_TIME), 1_000_000));
    }
}

/// Picked calls that have ended, and the calls for which they stand.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Picks {
    pub(super) picked_successes: u64,
    pub(super) picked_failures: u64,
    pub(super) successes: u64,
    pub(super) failures: u64,
}

impl Picks {
    pub(super) fn picked(&self) -> u64 {
        self.picked_successes + self.picked_failures
    }

    pub(super) fn calls(&self) -> u64 {
        self.successes.saturating_add(self.failures)
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.picked_successes = self.picked_successes.saturating_add(other.picked_successes);
        self.picked_failures = self.picked_failures.saturating_add(other.picked_failures);
        self.successes = self.successes.saturating_add(other.successes);
        self.failures = self.failures.saturating_add(other.failures);
    }
}

/// The picks of a period.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Period {
    pub(super) picks: Picks,
    pub(super) ms: u64,
}

impl Period {
    pub(super) fn success_rate(&self) -> u64 {
        scale(self.picks.successes, 1000, self.ms)
    }

    /// The rate of all calls that have ended.
    pub(super) fn call_rate(&self) -> u64 {
        scale(self.picks.calls(), 1000, self.ms)
    }
}

/// The last picks, in slices of time. Slices without picks are left out, so a quiet circuit
/// remembers a longer time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Answers(VecDeque<(ClusterTime, Picks)>);

impl Answers {
    pub(super) fn add(&mut self, picks: &Picks, now: ClusterTime) {
        match self.0.back_mut() {
            Some((began_at, newest)) if now < began_at.plus_ms(SLICE_MS) => newest.add(picks),
            _ => {
                if self.0.len() == SLICES {
                    self.0.pop_front();
                }
                self.0.push_back((now, *picks));
            }
        }
    }

    /// The shortest period before `end` that has at least this length and this number of picks. It
    /// begins no earlier than `from`.
    pub(super) fn before(&self, end: ClusterTime, from: ClusterTime, ms: u64, picked: u64) -> Period {
        let mut period = Period {
            picks: Picks::default(),
            ms: SLICE_MS,
        };
        let within = self.0.iter().rev().filter(|(at, _)| (from..=end).contains(at));
        for (began_at, picks) in within {
            period.picks.add(picks);
            period.ms = began_at.ms_until(end).max(SLICE_MS);
            if period.ms >= ms && period.picks.picked() >= picked {
                break;
            }
        }
        period
    }
}

/// `value * times / by`, without an overflow. 0 counts as 1 in `by`.
pub(super) fn scale(value: u64, times: u64, by: u64) -> u64 {
    u64::try_from(u128::from(value) * u128::from(times) / u128::from(by.max(1))).unwrap_or(u64::MAX)
}

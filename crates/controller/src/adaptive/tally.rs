//! Exact counts of the calls of a fleet. They arrive later than the sampled calls, but have no
//! sampling error.

use brama_core::Summary;
use brama_core::controller::observation::{AdaptiveCalls, ReportedCalls};

use super::numbers::SILENT_CALLS;

/// Ignored calls are unusual once the share of the others falls to this part of what it was.
const UNUSUAL_COUNTED_PART: f64 = 0.3;

/// Finds that admitted calls are ignored far more often than before, and that none succeeds. A
/// rejection can cancel them, as in a fan-out.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cancelled {
    /// The share of the calls that were not ignored before.
    pub(super) counted_share: f64,
    /// Since the last success:
    /// `ignored - failures * (1 / (UNUSUAL_COUNTED_PART * counted_share) - 1)`.
    pub(super) excess: f64,
}

impl Cancelled {
    pub(super) fn new(counted_share: f64) -> Self {
        Self {
            counted_share,
            excess: 0.0,
        }
    }

    /// Counts the calls of a report. Late failures count too, because clients report ignored calls
    /// under any generation.
    pub(super) fn count(&mut self, calls: &Summary) {
        let explained = calls.failures as f64 * (1.0 / (UNUSUAL_COUNTED_PART * self.counted_share) - 1.0);
        self.excess =
            (self.excess + calls.ignored as f64 - explained).max(0.0) * f64::from(calls.successes == 0);
    }

    /// Whether so many outcomes are missing that it is no chance.
    pub(super) fn are_many(self) -> bool {
        self.excess * self.counted_share >= SILENT_CALLS
    }
}

/// The calls of a fleet in some seconds. A client error counts as ignored.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub(super) time: f64,
    pub(super) successes: f64,
    pub(super) failures: f64,
    /// The failures with a 429.
    pub(super) throttled: f64,
    pub(super) ignored: f64,
    pub(super) rejected: f64,
    /// The change of the number of running calls.
    pub(super) begun: f64,
}

/// How many calls the dependency serves.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Yield {
    /// The successes a second.
    pub(super) rate: f64,
    /// The share of successes among the calls that the fleet wants to make.
    pub(super) share: f64,
}

impl Yield {
    pub(super) fn midpoint(self, other: Self) -> Self {
        Self {
            rate: self.rate.midpoint(other.rate),
            share: self.share.midpoint(other.share),
        }
    }
}

impl Tally {
    /// The calls of a report. `time`: the seconds since the last report of any client.
    pub(super) fn of(calls: &ReportedCalls, details: &AdaptiveCalls, begun: f64, time: f64) -> Self {
        let all = &calls.summary;
        let mut new = Self {
            time,
            ..Self::default()
        };
        if calls.is_suspended {
            return new;
        }
        // Clients report rejections under any generation, and their load in any item.
        new.rejected = all.rejected as f64;
        new.ignored = all.ignored as f64;
        new.begun = begun;
        if !calls.is_late {
            new.successes = all.successes as f64;
            new.failures = all.failures.saturating_sub(calls.wrong.failures) as f64;
            new.throttled = details.throttled as f64;
            new.ignored += calls.wrong.failures as f64;
        }
        new
    }

    /// Multiplies each count by `kept`, and adds that of `other`.
    pub(super) fn add(&mut self, kept: f64, other: &Self) {
        for (sum, added) in [
            (&mut self.time, other.time),
            (&mut self.successes, other.successes),
            (&mut self.failures, other.failures),
            (&mut self.throttled, other.throttled),
            (&mut self.ignored, other.ignored),
            (&mut self.rejected, other.rejected),
            (&mut self.begun, other.begun),
        ] {
            *sum = kept * *sum + added;
        }
    }

    /// The calls that have begun and have not failed. Long calls count before they succeed.
    pub(super) fn accepted(&self) -> f64 {
        (self.successes + self.begun).max(0.0)
    }

    pub(super) fn ended(&self) -> f64 {
        self.successes + self.failures + self.ignored
    }

    /// The share of the admitted calls that are not ignored.
    pub(super) fn counted_share(&self) -> f64 {
        1.0 - self.ignored / (self.ended() + 1.0)
    }

    /// The calls that would have succeeded or failed without a limit. `counted_share`: the share
    /// of the calls that are not ignored.
    pub(super) fn wanted(&self, counted_share: f64) -> f64 {
        self.accepted() + self.failures + counted_share * self.rejected
    }

    /// The yield of calls that no limit has applied to.
    pub(super) fn free_yield(self) -> Yield {
        self.to_yield(0.0)
    }

    /// As [`Tally::free_yield`], with one standard error added to the share:
    /// `sqrt(share * (1 - share) / calls)`.
    pub(super) fn best_yield(self) -> Yield {
        let mut best = self.free_yield();
        best.share += (best.share * (1.0 - best.share) / self.wanted(0.0).max(1.0)).sqrt();
        best
    }

    /// The yield under a limit. `counted_share`: see [`Tally::wanted`].
    pub(super) fn to_yield(self, counted_share: f64) -> Yield {
        Yield {
            rate: self.accepted() / self.time.max(f64::MIN_POSITIVE),
            share: self.accepted() / self.wanted(counted_share).max(1.0),
        }
    }
}

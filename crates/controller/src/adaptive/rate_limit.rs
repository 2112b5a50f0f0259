//! Detects that the dependency's own rate limit refuses the calls, and tracks its `Retry-After`.

use std::ops::RangeInclusive;

use brama_core::ClusterTime;
use brama_core::controller::observation::{AdaptiveCalls, ReportedCalls};
use brama_core::status::shedding::MAX_PAUSE_MS;

/// The weight that the earlier failures keep with each new one.
const FAILURE_DECAY: f64 = 0.7;
/// The share of the recent failures that a cause needs. It is above a half, so that a mix of two
/// causes does not change the status with each call.
const CAUSE_SHARE: f64 = 0.75;
/// After so many refusals without a success, the rate limit refuses all calls.
const BLOCKING_RUN: u64 = 10;
/// How many `Retry-After` values are kept: the fewest whose median ignores one wrong value.
const STATED_TIMES: usize = 3;

/// The refusals count as current for their `Retry-After`, within these bounds, in milliseconds.
const CURRENT_MS: RangeInclusive<u64> = 1000..=MAX_PAUSE_MS;

/// What causes most of the recent failures.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum FailureCause {
    RateLimit,
    Other,
    /// The failures are too few, or have several causes.
    Unclear,
}

/// What the recent failures say about a rate limit.
#[derive(Debug, Default)]
pub(super) struct RateLimit {
    /// The moving share of the failures that the rate limit has refused. It begins at 0.
    refused: f64,
    /// The moving share of all other failures. It begins at 0.
    failed: f64,
    /// The refusals since the last success.
    run: u64,
    /// The ends of the times that the last reports of that run have stated, the newest first.
    stated: [ClusterTime; STATED_TIMES],
    /// Until when the last failure counts as current. `None`: it was no refusal.
    current_until: Option<ClusterTime>,
    /// Whether the last run has stated a time above [`MAX_PAUSE_MS`], as a quota for each minute
    /// does.
    pub(super) has_long_window: bool,
}

impl RateLimit {
    pub(super) fn count(&mut self, calls: &ReportedCalls, details: &AdaptiveCalls, at: ClusterTime) {
        if calls.summary.failures > calls.wrong.failures {
            let ms = details
                .retry_after_ms
                .clamp(*CURRENT_MS.start(), *CURRENT_MS.end());
            self.current_until = (details.rate_limited > 0).then(|| at.plus_ms(ms));
        }
        if calls.is_late || calls.is_suspended {
            return;
        }
        let all = &calls.summary;
        if all.successes > 0 {
            self.run = 0;
            self.stated = Default::default();
        }
        let failures = all.failures.saturating_sub(calls.wrong.failures) as f64;
        if failures > 0.0 {
            let weight = 1.0 - FAILURE_DECAY.powf(failures);
            let share = (details.rate_limited as f64 / failures).min(1.0);
            self.refused += weight * (share - self.refused);
            self.failed += weight * (1.0 - share - self.failed);
        }
        let refusals = details.rate_limited.min(all.trailing_failures);
        if refusals > 0 {
            self.has_long_window =
                (self.has_long_window && self.run > 0) || details.retry_after_ms > MAX_PAUSE_MS;
            self.run = self.run.saturating_add(refusals);
            self.stated.rotate_right(1);
            self.stated[0] = at.plus_ms(details.retry_after_ms);
        }
    }

    pub(super) fn cause(&self) -> FailureCause {
        if self.refused.max(self.failed) < CAUSE_SHARE {
            FailureCause::Unclear
        } else if self.refused > self.failed {
            FailureCause::RateLimit
        } else {
            FailureCause::Other
        }
    }

    /// Whether the failures were refusals, and nobody has been refused lately. Only another call
    /// can show that the rate limit still applies.
    pub(super) fn may_be_over(&self, now: ClusterTime) -> bool {
        self.cause() != FailureCause::Other && self.current_until.is_some_and(|until| until < now)
    }

    /// Whether the rate limit refuses all calls until a long window ends.
    pub(super) fn blocks(&self) -> bool {
        self.has_long_window && self.run >= BLOCKING_RUN
    }

    /// When calls are accepted again. It is the median `Retry-After`, so that one wrong time
    /// changes nothing.
    pub(super) fn retry_at(&self, now: ClusterTime) -> Option<ClusterTime> {
        let mut ends: Vec<_> = self.stated.into_iter().filter(|end| *end > now).collect();
        ends.sort_unstable();
        ends.get(ends.len().saturating_sub(1) / 2).copied()
    }
}

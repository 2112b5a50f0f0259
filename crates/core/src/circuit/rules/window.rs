//! Counts the recent calls of a circuit, for the rules with rates and counts.
//!
//! A window of time has ten buckets, each for a tenth of its length. A report item goes into the
//! bucket of the cluster time at which it is applied. The window consists of that bucket and the
//! nine before it.
//!
//! A window of calls has exactly the [last calls](last_calls). Below feature level 7, it has ten
//! buckets instead, and an item goes into the bucket of its first call.

mod last_calls;

use serde::{Deserialize, Serialize};

use self::last_calls::LastCalls;
use crate::circuit::rule_definitions::{BUCKETS, report_interval_ms};
use crate::command::query::WindowFigures;
use crate::policy::{EffectivePolicy, Window};
use crate::report::Sample;
use crate::types::time::ClusterTime;

/// The largest count in a bucket. The sum of all buckets must fit in the same type.
const MAX_COUNT: u32 = u32::MAX / BUCKETS as u32;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct WindowCounts {
    options: WindowOptions,
    /// The number of the newest bucket. Bucket n is stored at index n modulo 10. With
    /// `last_calls`, each call is a bucket of its own.
    newest: u64,
    /// The calls that were counted so far: the position in a window of calls.
    counted: u64,
    /// The bucket of the last failure with a reason, plus 1. 0: there is none, or another report
    /// has replaced `Circuit::last_reason` since.
    reason_in: u64,
    /// The time of the first calls after the window had none.
    calls_since: ClusterTime,
    /// The sum of all buckets.
    sum: Bucket,
    buckets: [Bucket; BUCKETS as usize],
    /// Takes the place of `buckets`.
    #[serde(with = "crate::feature_level::since_7")]
    last_calls: Option<Box<LastCalls>>,
}

/// The options of a policy on which the counts depend. With others, a new window begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WindowOptions {
    /// In milliseconds, or in calls.
    length: u32,
    pub(crate) has_calls: bool,
    pub(crate) slow_as_failure: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Bucket {
    calls: u32,
    failures: u32,
    slow: u32,
    reported_failures: u32,
}

impl Bucket {
    /// The calls of a sample. No count is above `max`.
    fn of(sample: &Sample, reported_failures: u64, max: u32) -> Self {
        let limited = |count: u64| count.min(max.into()) as u32;
        Self {
            calls: limited(sample.calls),
            failures: limited(sample.failures),
            slow: limited(sample.slow),
            reported_failures: limited(reported_failures),
        }
    }

    /// Applies a function to each count and its counterpart.
    fn with(self, other: &Self, f: impl Fn(u32, u32) -> u32) -> Self {
        Self {
            calls: f(self.calls, other.calls),
            failures: f(self.failures, other.failures),
            slow: f(self.slow, other.slow),
            reported_failures: f(self.reported_failures, other.reported_failures),
        }
    }
}

impl WindowOptions {
    pub(crate) fn of(policy: &EffectivePolicy) -> Self {
        let (length, has_calls) = match policy.window {
            Window::Ms(ms) => (u32::try_from(ms).unwrap_or(u32::MAX), false),
            Window::Calls(calls) => (calls, true),
        };
        Self {
            length,
            has_calls,
            slow_as_failure: policy.slow_as_failure,
        }
    }
}

impl WindowCounts {
    pub(crate) fn new(options: WindowOptions) -> Self {
        Self {
            options,
            newest: 0,
            counted: 0,
            reason_in: 0,
            calls_since: ClusterTime::ZERO,
            sum: Bucket::default(),
            buckets: Default::default(),
            last_calls: None,
        }
    }

    /// The options with which the calls were counted.
    pub(crate) fn options(&self) -> WindowOptions {
        self.options
    }

    /// Adds a report item. `reported_failures`: see [`WindowFigures::reported_failures`].
    pub(crate) fn add(&mut self, sample: &Sample, reported_failures: u64, now: ClusterTime) {
        let number = self.number(now).max(self.newest);
        let index = (number % BUCKETS) as usize;
        let mut sum = self.sum;
        if number == self.newest + 1 {
            let outdated = std::mem::take(&mut self.buckets[index]);
            sum = sum.with(&outdated, u32::wrapping_sub);
            self.newest = number;
        } else if number > self.newest {
            sum = self.advance_to(number, sum);
        }
        if sum.calls == 0 && sample.calls > 0 {
            self.calls_since = now;
        }
        let item = Bucket::of(sample, reported_failures, MAX_COUNT);
        let bucket = &mut self.buckets[index];
        let others = sum.with(bucket, u32::wrapping_sub);
        // Both counts are so small that the sum does not overflow.
        *bucket = bucket.with(&item, |count, added| (count + added).min(MAX_COUNT));
        self.sum = others.with(bucket, u32::wrapping_add);
        self.counted = self.counted.saturating_add(sample.calls);
    }

    /// Makes a window of calls keep exactly the last calls, from those in its buckets on. Returns
    /// what converts the numbers of buckets. `None`: it keeps them already.
    pub(crate) fn keep_last_calls(&mut self) -> Option<impl Fn(u64) -> u64 + use<>> {
        if self.last_calls.is_some() {
            return None;
        }
        let (length, counted, newest) = (self.options.length, self.counted, self.newest);
        let mut calls = LastCalls::default();
        for number in newest.saturating_sub(BUCKETS - 1)..=newest {
            let bucket = std::mem::take(&mut self.buckets[(number % BUCKETS) as usize]);
            // Counts that have reached their limit can be inconsistent.
            let slow = bucket.slow.min(bucket.calls - bucket.failures);
            let part = Bucket {
                slow,
                reported_failures: 0,
                ..bucket
            };
            calls.push(part, length);
            calls.push(
                Bucket::of(&Sample::default(), bucket.reported_failures.into(), u32::MAX),
                length,
            );
        }
        let last_call = move |bucket: u64| {
            counted.saturating_sub(newest.saturating_sub(bucket).saturating_mul(length.into()) / BUCKETS)
        };
        self.reason_in = self
            .reason_in
            .checked_sub(1)
            .map_or(0, |bucket| last_call(bucket) + 1);
        (self.sum, self.newest) = (calls.sum(), counted);
        self.last_calls = Some(Box::new(calls));
        Some(last_call)
    }

    /// Appends calls to the last calls. `reported_failures`: see [`WindowFigures`].
    pub(crate) fn push(&mut self, part: &Sample, reported_failures: u64) {
        let Some(calls) = &mut self.last_calls else { return };
        calls.push(Bucket::of(part, reported_failures, u32::MAX), self.options.length);
        self.counted = self.counted.saturating_add(part.calls);
        (self.sum, self.newest) = (calls.sum(), self.counted);
    }

    /// How many calls of one kind can be [pushed](Self::push) while each count only rises or only
    /// falls. At least 1.
    pub(crate) fn stride(&self) -> u64 {
        let calls = self.last_calls.as_ref();
        calls.map_or(1, |calls| calls.stride(self.options.length).into())
    }

    /// The counts after a push of at most a [stride](Self::stride).
    pub(crate) fn figures_after(&self, part: &Sample, reported_failures: u64) -> WindowFigures {
        let part = Bucket::of(part, reported_failures, u32::MAX);
        let calls = self.last_calls.as_ref();
        calls
            .map_or(self.sum, |calls| calls.sum_after(&part, self.options.length))
            .into()
    }

    /// The number of buckets in the window.
    pub(crate) fn span(&self) -> u64 {
        if self.last_calls.is_some() {
            self.options.length.into()
        } else {
            BUCKETS
        }
    }

    /// The number of the bucket for an item that is applied now.
    fn number(&self, now: ClusterTime) -> u64 {
        let length = u64::from(self.options.length.max(1));
        let (position, width) = if self.options.has_calls {
            // In tenths of a call.
            (self.counted.saturating_mul(BUCKETS), length)
        } else {
            // In microseconds.
            (now.as_micros(), length * (1000 / BUCKETS))
        };
        // Most items belong to the newest bucket or the next one. A division takes longer than
        // these checks.
        match position.checked_sub(self.newest.saturating_mul(width)) {
            Some(within) if within < width => self.newest,
            Some(within) if within < 2 * width => self.newest + 1,
            _ => position / width,
        }
    }

    /// Begins a later bucket than the next one, and removes those that have left the window.
    /// Returns the new sum of all buckets.
    fn advance_to(&mut self, number: u64, mut sum: Bucket) -> Bucket {
        let outdated = (number - self.newest).min(BUCKETS);
        for n in 0..outdated {
            let outdated = std::mem::take(&mut self.buckets[((number - n) % BUCKETS) as usize]);
            sum = sum.with(&outdated, u32::wrapping_sub);
        }
        self.newest = number;
        sum
    }

    /// The number of the newest bucket, in which the last item was counted.
    pub(crate) fn newest(&self) -> u64 {
        self.newest
    }

    /// The newest bucket, for the state hash: an item changes no other. With the last calls: their
    /// sum.
    pub(crate) fn newest_words(&self) -> [u64; 2] {
        let newest = match self.last_calls {
            Some(_) => self.sum,
            None => self.buckets[(self.newest % BUCKETS) as usize],
        };
        let pair = |low: u32, high: u32| u64::from(low) | u64::from(high) << 32;
        [
            pair(newest.calls, newest.failures),
            pair(newest.slow, newest.reported_failures),
        ]
    }

    /// Reads a part of the memory that a report will use: of the next bucket, which the report may
    /// begin. The returned value has no meaning.
    pub(crate) fn prefetch(&self) -> u64 {
        let next = &self.buckets[((self.newest + 1) % BUCKETS) as usize];
        u64::from(next.calls ^ self.sum.calls)
    }

    /// Whether the bucket with this number is in the window of the last item.
    pub(crate) fn contains(&self, number: u64) -> bool {
        self.is_within(number, self.newest)
    }

    /// What is left in the window of calls that were added to this bucket.
    pub(crate) fn still_has(&self, number: u64, calls: &Sample) -> Sample {
        let places = number.saturating_add(self.span()).saturating_sub(self.newest);
        match places {
            0 => Sample::default(),
            // Each call is a bucket of its own, and `number` is that of the last one.
            _ if self.last_calls.is_some() && places < calls.calls => calls.first(places),
            _ => *calls,
        }
    }

    /// Whether the bucket with this number is in the window at `now`.
    pub(crate) fn contains_at(&self, number: u64, now: ClusterTime) -> bool {
        self.is_within(number, self.newest_at(now))
    }

    /// Whether a bucket is in the window that ends with the bucket `newest`.
    fn is_within(&self, number: u64, newest: u64) -> bool {
        number.saturating_add(self.span()) > newest
    }

    /// The counts in the window of the last item.
    pub(crate) fn figures(&self) -> WindowFigures {
        self.sum.into()
    }

    /// Whether all clients had the time to report their first calls. Until then, a failing client
    /// that reports first looks like a failing dependency.
    pub(crate) fn has_reports_of_all(&self, now: ClusterTime) -> bool {
        if self.options.has_calls {
            return true;
        }
        // The next report of the first client can be a little early.
        now >= self.calls_since.plus_ms(self.report_interval_ms() * 9 / 10)
    }

    /// When the wait for reporters ends if no further report arrives.
    pub(crate) fn wait_ends_at(&self) -> ClusterTime {
        self.calls_since.plus_ms(self.report_interval_ms())
    }

    fn report_interval_ms(&self) -> u64 {
        report_interval_ms(self.options.length.into())
    }

    /// Whether the window of the last item has failures or slow calls.
    pub(crate) fn has_failures(&self) -> bool {
        self.sum.failures | self.sum.slow | self.sum.reported_failures > 0
    }

    pub(crate) fn figures_at(&self, now: ClusterTime) -> WindowFigures {
        if self.last_calls.is_some() {
            return self.figures();
        }
        let newest = self.newest_at(now);
        // From the newest bucket to the oldest.
        let numbers = (0..BUCKETS).filter_map(|n| self.newest.checked_sub(n));
        let inside = numbers.filter(|number| self.is_within(*number, newest));
        let buckets = inside.map(|number| &self.buckets[(number % BUCKETS) as usize]);
        let sum = |sum: Bucket, bucket| sum.with(bucket, u32::wrapping_add);
        buckets.fold(Bucket::default(), sum).into()
    }

    /// Time passes without reports, the number of calls does not.
    fn newest_at(&self, now: ClusterTime) -> u64 {
        if self.options.has_calls {
            self.newest
        } else {
            self.number(now).max(self.newest)
        }
    }

    /// Sets whether `Circuit::last_reason` is that of a failure in the newest bucket, or of none in
    /// the window.
    pub(crate) fn set_reason_of_newest(&mut self, of_failure: bool) {
        self.reason_in = if of_failure {
            self.newest.saturating_add(1)
        } else {
            0
        };
    }

    /// Whether `Circuit::last_reason` is that of a failure in the window of the last item.
    pub(crate) fn has_reason(&self) -> bool {
        self.reason_in
            .checked_sub(1)
            .is_some_and(|number| self.contains(number))
    }
}

impl From<Bucket> for WindowFigures {
    fn from(bucket: Bucket) -> Self {
        Self {
            calls: bucket.calls.into(),
            failures: bucket.failures.into(),
            slow: bucket.slow.into(),
            reported_failures: bucket.reported_failures.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MAX_OUTCOMES;

    /// The reference model of `tests/machine/model` checks everything else, with small numbers.
    #[test]
    fn counts_stop_at_their_largest_values() {
        let policy = EffectivePolicy::default();
        let mut window = WindowCounts::new(WindowOptions::of(&policy));
        let sample = Sample {
            calls: MAX_OUTCOMES,
            failures: MAX_OUTCOMES,
            slow: 0,
        };
        let at = |second: u64| ClusterTime::from_micros(1_700_000_000_000_000).plus_ms(second * 1000);
        for _ in 0..10 {
            window.add(&sample, 2 * MAX_OUTCOMES, at(0));
        }
        let most = u64::from(MAX_COUNT);
        assert_eq!(window.figures().calls, most);
        assert_eq!(window.figures().reported_failures, most);
        for second in 1..10 {
            window.add(&sample, 0, at(second));
        }
        assert_eq!(window.figures().failures, 10 * most);
        window.add(&Sample::default(), 0, at(10));
        assert_eq!(window.figures().failures, 9 * most);
        assert_eq!(window.figures_at(at(18)).failures, most);
        assert_eq!(window.figures_at(at(19)), WindowFigures::default());
    }
}
